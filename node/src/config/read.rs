//! Reading a configuration: a TOML file, and over it the options of a command line.

use std::{fmt, path::Path, sync::LazyLock};

use toml::{Table, Value};

use super::{ConfigError, NodeConfig, NodeOption};

impl NodeConfig {
    /// Reads the options in `file`, if any, and replaces those that `flags` has too.
    ///
    /// # Errors
    /// An unreadable file, or the first option that does not exist or has a value that is not
    /// allowed.
    pub fn from_layers(file: Option<&Path>, flags: Flags) -> Result<Self, ConfigError> {
        let mut table = match file {
            Some(path) => read_table(path)?,
            None => Table::new(),
        };
        table.extend(flags.0);
        Self::from_table(table)
    }

    /// Reads the options in `table`; the others have their defaults.
    ///
    /// # Errors
    /// The first option that does not exist or has a value that is not allowed.
    pub fn from_table(table: Table) -> Result<Self, ConfigError> {
        check_values(&table)?;
        let config: Self = table.try_into().map_err(|error| {
            ConfigError::not_allowed("the configuration", "invalid", one_line_message(&error))
        })?;
        config.check_together()?;
        Ok(config)
    }

    /// Checks all values.
    ///
    /// # Errors
    /// The first value that is not allowed.
    pub fn check(&self) -> Result<(), ConfigError> {
        let table = Table::try_from(self)
            .map_err(|error| ConfigError::not_allowed("the configuration", "no TOML", error))?;
        check_values(&table)?;
        self.check_together()
    }

    /// Checks what depends on other options, on this build or on the system.
    fn check_together(&self) -> Result<(), ConfigError> {
        self.rules()?;
        self.certificate()?;
        if self.cache_mib() > self.memory_mib / 2 {
            let allowed = format!("at most half of memory_mib, which is {}", self.memory_mib);
            return Err(ConfigError::not_allowed("cache_mib", self.cache_mib(), allowed));
        }
        let listens = [("listen", Some(self.listen)), ("http", self.http)];
        for (name, address) in listens {
            let is_exposed = address.is_some_and(|address| !address.ip().is_loopback());
            if is_exposed && self.tls.as_os_str().is_empty() && !self.insecure {
                let allowed = "a loopback address, or any with --tls DIR (`cartwheel cert` makes \
                               one), or with --insecure, which lets everybody do everything";
                let address = address.map(|address| address.to_string()).unwrap_or_default();
                return Err(ConfigError::not_allowed(name, address, allowed));
            }
        }
        if cfg!(not(target_os = "linux")) && self.die_with_parent {
            return Err(ConfigError::not_allowed("die_with_parent", true, "false on this system"));
        }
        Ok(())
    }
}

/// Checks that the options of a table exist and that their values are allowed.
fn check_values(table: &Table) -> Result<(), ConfigError> {
    for (name, value) in table {
        NodeOption::named(name, value)?.check(value)?;
    }
    Ok(())
}

impl NodeOption {
    /// Checks a value of this option.
    fn check(&self, value: &Value) -> Result<(), ConfigError> {
        if self.allowed.allows(value) {
            return Ok(());
        }
        Err(ConfigError::not_allowed(self.name, value, self.allowed))
    }

    /// Finds the option of a name. Its value is for the error.
    fn named(name: &str, value: impl fmt::Display) -> Result<&'static Self, ConfigError> {
        Self::ALL.iter().find(|option| option.name == name).ok_or_else(|| {
            let names: Vec<&str> = Self::ALL.iter().map(|option| option.name).collect();
            let name = name.to_owned();
            let value = value.to_string();
            ConfigError::Unknown { name, value, allowed: names.join(", ") }
        })
    }

    /// The default, as a configuration file has it; `None` where the option is unset by default.
    #[must_use]
    pub fn default_value(&self) -> Option<String> {
        static DEFAULTS: LazyLock<Table> = LazyLock::new(|| {
            Table::try_from(NodeConfig::default()).expect("the defaults are TOML")
        });
        let default = DEFAULTS.get(self.name)?;
        let is_empty =
            default.as_str() == Some("") || default.as_array().is_some_and(Vec::is_empty);
        (!is_empty).then(|| default.as_str().map_or_else(|| default.to_string(), str::to_owned))
    }
}

/// Options of a command line.
#[derive(Clone, Debug, Default)]
pub struct Flags(Table);

impl Flags {
    /// Adds an option: its name, with dashes or underscores, and the text of its value.
    ///
    /// # Errors
    /// When the option does not exist, has a value that is not allowed, or is given twice.
    pub fn add(&mut self, name: &str, text: &str) -> Result<(), ConfigError> {
        let name = name.replace('-', "_");
        let option = NodeOption::named(&name, text)?;
        let mut value = option.allowed.parse(text);
        option.check(&value)?;
        if let Some(before) = self.0.get(&name) {
            // A list is given one element at a time.
            let (Value::Array(before), Value::Array(more)) = (before, &value) else {
                return Err(ConfigError::Twice { name, value: text.to_owned() });
            };
            value = [&before[..], more].concat().into();
        }
        self.0.insert(name, value);
        Ok(())
    }
}

/// The TOML table in a file.
fn read_table(path: &Path) -> Result<Table, ConfigError> {
    let failed = |reason: String| ConfigError::File { path: path.to_owned(), reason };
    let text = std::fs::read_to_string(path).map_err(|error| failed(error.to_string()))?;
    text.parse().map_err(|error: toml::de::Error| failed(error.to_string()))
}

/// A message of the TOML library, in one line.
pub(super) fn one_line_message(error: &toml::de::Error) -> String {
    error.message().replace('\n', " ")
}

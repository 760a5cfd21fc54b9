//! Configuration loading: a TOML file, overridden by command-line flags.

use std::{path::Path, sync::LazyLock};

use cartwheel_args::{format_size, suggest};
use toml::{Table, Value};

use super::{Allowed, ConfigError, NodeConfig, NodeOption, Unit};

impl NodeConfig {
    /// Reads the options in `file`, if any, and overrides them with `flags`.
    ///
    /// # Errors
    /// Fails on an unreadable file, an unknown option or an invalid value, and on a file that turns
    /// on a recovery option.
    pub fn from_layers(file: Option<&Path>, flags: Flags) -> Result<Self, ConfigError> {
        let mut table = match file {
            Some(path) => read_options(path)?,
            None => Table::new(),
        };
        table.extend(flags.0);
        Self::from_table(table)
    }

    /// Reads the options in `table`; the others have their defaults.
    ///
    /// # Errors
    /// Fails on the first unknown option or invalid value.
    pub fn from_table(mut table: Table) -> Result<Self, ConfigError> {
        check_values(&table)?;
        convert_amounts(&mut table, |unit, value| Some(unit.parse(value.as_str()?)?.into()));
        let config: Self =
            table.try_into().map_err(|error| ConfigError::Invalid(one_line_message(&error)))?;
        config.check_together()?;
        Ok(config)
    }

    /// Returns the options in configuration file format.
    ///
    /// # Errors
    /// Fails if TOML cannot represent a value, such as a path that is not UTF-8.
    pub fn to_table(&self) -> Result<Table, ConfigError> {
        let mut table =
            Table::try_from(self).map_err(|error| ConfigError::Invalid(error.to_string()))?;
        convert_amounts(&mut table, |unit, value| Some(unit.format(value.as_integer()?).into()));
        Ok(table)
    }

    /// Checks all values.
    ///
    /// # Errors
    /// Fails on the first invalid value.
    pub fn check(&self) -> Result<(), ConfigError> {
        check_values(&self.to_table()?)?;
        self.check_together()
    }

    /// Validates constraints that involve several options, the build or the operating system.
    fn check_together(&self) -> Result<(), ConfigError> {
        self.core_mutant()?;
        self.certificate()?;
        if self.cache_mib() > self.memory_mib / 2 {
            let size = |mib: u64| format_size(mib << 20);
            let allowed = format!("at most half of memory, which is {}", size(self.memory_mib));
            return Err(ConfigError::not_allowed("cache", size(self.cache_mib()), allowed));
        }
        if let Some(http) = self.http
            && self.advertise == Some(http.to_string())
        {
            let allowed = "an address that leads to --listen, not that of --http";
            return Err(ConfigError::not_allowed("advertise", http, allowed));
        }
        let listens = [("listen", Some(self.listen)), ("http", self.http)];
        for (name, address) in listens {
            let is_exposed = address.is_some_and(|address| !address.ip().is_loopback());
            if is_exposed && self.tls.as_os_str().is_empty() && !self.insecure {
                let allowed = "a loopback address, unless --tls DIR (see `cartwheel cert`) or \
                               --insecure (no authentication or encryption) is given";
                let address = address.map(|address| address.to_string()).unwrap_or_default();
                return Err(ConfigError::not_allowed(name, address, allowed));
            }
        }
        Ok(())
    }
}

/// Checks that the options of a table exist and that their values are allowed.
fn check_values(table: &Table) -> Result<(), ConfigError> {
    for (name, value) in table {
        NodeOption::named(name)?.check(value)?;
    }
    Ok(())
}

/// Converts the values of all options that have a unit, between text and numbers.
fn convert_amounts(table: &mut Table, convert: impl Fn(Unit, &Value) -> Option<Value>) {
    for option in NodeOption::ALL {
        if let Allowed::Amount(unit, ..) = option.allowed
            && let Some(value) = table.get_mut(option.name)
            && let Some(converted) = convert(unit, value)
        {
            *value = converted;
        }
    }
}

impl NodeOption {
    /// Checks a value of this option.
    fn check(&self, value: &Value) -> Result<(), ConfigError> {
        if self.allowed.allows(value) {
            return Ok(());
        }
        Err(ConfigError::not_allowed(self.name, value, self.allowed))
    }

    /// Finds an option by name.
    fn named(name: &str) -> Result<&'static Self, ConfigError> {
        Self::ALL.iter().find(|option| option.name == name).ok_or_else(|| {
            let names: Vec<&str> = Self::ALL.iter().map(|option| option.name).collect();
            ConfigError::Unknown { name: name.to_owned(), similar: suggest(name, &names) }
        })
    }

    /// Returns the default in configuration file syntax, or `None` if it is unset.
    #[must_use]
    pub fn default_value(&self) -> Option<String> {
        static DEFAULTS: LazyLock<Table> =
            LazyLock::new(|| NodeConfig::default().to_table().expect("the defaults are TOML"));
        let default = DEFAULTS.get(self.name)?;
        let is_empty =
            default.as_str() == Some("") || default.as_array().is_some_and(Vec::is_empty);
        (!is_empty).then(|| default.as_str().map_or_else(|| default.to_string(), str::to_owned))
    }
}

/// Options given on the command line.
#[derive(Clone, Debug, Default)]
pub struct Flags(Table);

impl Flags {
    /// Parses and adds a flag. `name` may use dashes or underscores.
    ///
    /// # Errors
    /// Fails on an unknown option, an invalid value or a repeated single-valued option.
    pub fn add(&mut self, name: &str, text: &str) -> Result<(), ConfigError> {
        let name = name.replace('-', "_");
        let option = NodeOption::named(&name)?;
        let mut value = option.allowed.parse(text);
        option.check(&value)?;
        if let Some(before) = self.0.get(&name) {
            // Repeating a list option appends to the list.
            let (Value::Array(before), Value::Array(more)) = (before, &value) else {
                return Err(ConfigError::Twice { name, value: text.to_owned() });
            };
            value = [&before[..], more].concat().into();
        }
        self.0.insert(name, value);
        Ok(())
    }
}

/// Reads and parses a configuration file. It must not accept a loss of data, because it applies to
/// every later start as well.
fn read_options(path: &Path) -> Result<Table, ConfigError> {
    let failed = |reason: String| ConfigError::File { path: path.to_owned(), reason };
    let text = cartwheel_text::read_toml(path).map_err(|error| failed(error.to_string()))?;
    let table: Table = text.parse().map_err(|error| failed(with_line_number(&text, &error)))?;
    for option in NodeOption::ALL.iter().filter(|option| option.accepts_loss()) {
        if table.get(option.name) == Some(&Value::Boolean(true)) {
            return Err(failed(format!(
                "{} would allow the loss of acknowledged writes at every start; remove it from the \
                 file, and pass --{} for one start",
                option.name,
                option.name.replace('_', "-")
            )));
        }
    }
    Ok(table)
}

/// Describes a TOML error in one line, with its position in `text`.
pub(super) fn with_line_number(text: &str, error: &toml::de::Error) -> String {
    let line = error.span().map_or(0, |span| text[..span.start].matches('\n').count() + 1);
    format!("line {line}: {}", one_line_message(error))
}

/// Formats a TOML error as a single line.
fn one_line_message(error: &toml::de::Error) -> String {
    error.message().replace('\n', " ")
}

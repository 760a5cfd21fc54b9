//! Checks of a configuration: each value by its option's row, then what options ask of each other.

use toml::{Table, Value};

use super::{ConfigError, NodeConfig, NodeOption};

impl NodeConfig {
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
    pub(super) fn check_together(&self) -> Result<(), ConfigError> {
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
pub(super) fn check_values(table: &Table) -> Result<(), ConfigError> {
    for (name, value) in table {
        NodeOption::named(name, value)?.check(value)?;
    }
    Ok(())
}

impl NodeOption {
    /// Checks a value of this option.
    pub(super) fn check(&self, value: &Value) -> Result<(), ConfigError> {
        if self.allowed.allows(value) {
            return Ok(());
        }
        Err(ConfigError::not_allowed(self.name, value, self.allowed))
    }
}

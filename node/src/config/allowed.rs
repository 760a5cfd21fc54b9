//! Option value types: validation, help text and flag parsing.

use std::{
    fmt,
    net::{IpAddr, SocketAddr},
};

use toml::Value;

use super::Unit;

/// Values that an option may have.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Allowed {
    /// An integer within these inclusive bounds.
    Number(i64, i64),
    /// A quantity such as `90s` that converts to a whole number of the unit within these inclusive
    /// bounds.
    Amount(Unit, i64, i64),
    /// True or false; on a command line also on or off.
    Switch,
    /// Any string.
    Text,
    /// Text of 1 to this many bytes.
    TextOfUpTo(usize),
    /// An address to connect to: a host name or unicast IP address, and a port.
    Address,
    /// A list of [`Allowed::Address`] values.
    Addresses,
    /// A listen address: an IP address and a port.
    SocketAddress,
    /// One of these words.
    OneOf(&'static [&'static str]),
}

impl Allowed {
    /// Whether an option may have this value.
    pub(super) fn allows(&self, value: &Value) -> bool {
        let number = value.as_integer();
        let text = value.as_str();
        match self {
            Self::Number(min, max) => number.is_some_and(|n| (*min..=*max).contains(&n)),
            Self::Amount(unit, min, max) => {
                text.and_then(|text| unit.parse(text)).is_some_and(|n| (*min..=*max).contains(&n))
            }
            Self::Switch => value.is_bool(),
            Self::Text => text.is_some(),
            Self::TextOfUpTo(max) => text.is_some_and(|text| (1..=*max).contains(&text.len())),
            Self::Address => text.is_some_and(is_address),
            Self::Addresses => {
                let list = value.as_array();
                list.is_some_and(|list| list.iter().all(|address| Self::Address.allows(address)))
            }
            Self::SocketAddress => text.is_some_and(|text| text.parse::<SocketAddr>().is_ok()),
            Self::OneOf(words) => text.is_some_and(|text| words.contains(&text)),
        }
    }

    /// Parses a flag's value. Unparsable input is returned as a string, which [`Allowed::allows`]
    /// then rejects.
    pub(super) fn parse(&self, text: &str) -> Value {
        match self {
            Self::Number(..) => text.parse::<i64>().map_or_else(|_| text.into(), Value::from),
            Self::Switch => match text {
                "on" | "true" => true.into(),
                "off" | "false" => false.into(),
                _ => text.into(),
            },
            Self::Addresses => vec![text].into(),
            Self::Amount(..)
            | Self::Text
            | Self::TextOfUpTo(_)
            | Self::Address
            | Self::SocketAddress
            | Self::OneOf(_) => text.into(),
        }
    }
}

impl fmt::Display for Allowed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Number(min, max) if min == max => write!(f, "{min}"),
            Self::Number(min, max) => write!(f, "{min} to {max}"),
            Self::Amount(unit, min, max) => f.write_str(&unit.describe(*min, *max)),
            Self::Switch => f.write_str("true or false"),
            Self::Text => f.write_str("text"),
            Self::TextOfUpTo(max) => write!(f, "text of 1 to {max} bytes"),
            Self::Address => f.write_str(
                "HOST:PORT that other nodes can connect to, such as 10.0.0.1:7400 (not 0.0.0.0, \
                 [::] or port 0)",
            ),
            Self::Addresses => f.write_str("a list of HOST:PORT addresses"),
            Self::SocketAddress => f.write_str("an IP address and a port, such as 127.0.0.1:7400"),
            Self::OneOf(words) => f.write_str(&words.join(" or ")),
        }
    }
}

/// Returns whether `text` is a connectable `host:port`. Rejects wildcard, multicast and broadcast
/// addresses, and port 0.
fn is_address(text: &str) -> bool {
    let Some((host, port)) = text.rsplit_once(':') else { return false };
    let is_host = match text.parse::<SocketAddr>().map(|address| address.ip()) {
        Ok(IpAddr::V4(ip)) => !ip.is_unspecified() && !ip.is_multicast() && !ip.is_broadcast(),
        Ok(IpAddr::V6(ip)) => !ip.is_unspecified() && !ip.is_multicast(),
        // Reject IPv6 addresses without brackets, because the port would be ambiguous.
        Err(_) => !host.is_empty() && !host.contains([':', '/', ' ']),
    };
    is_host && port.parse::<u16>().is_ok_and(|port| port > 0) && text.len() <= 255
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unconnectable_address_is_rejected() {
        for good in ["127.0.0.1:7400", "n1:1", "n1.shop.example:65535", "[::1]:7400", "10.0.0.1:7"]
        {
            assert!(is_address(good), "{good}");
        }
        for bad in [
            "n1",
            "n1:",
            "n1:65536",
            "n1:0",
            ":7400",
            "0.0.0.0:7400",
            "127.0.0.1:0",
            "[::]:7400",
            "::1:7400",
            "255.255.255.255:7400",
            "224.0.0.1:7400",
            "[ff02::1]:7400",
            "http://n1:7400",
        ] {
            assert!(!is_address(bad), "{bad}");
        }
        assert!(Allowed::Address.to_string().contains("not 0.0.0.0, [::] or port 0"));
    }
}

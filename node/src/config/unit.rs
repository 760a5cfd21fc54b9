//! Units of options: users write `90s` or `512MiB`, and [`NodeConfig`](super::NodeConfig) stores a
//! whole number of the option's unit.

use std::time::Duration;

use cartwheel_args::{format_duration, format_size, parse_duration, parse_size};

/// The value that turns a [`Unit::SecondsOrOff`] option off.
const OFF: &str = "off";

/// The unit in which an option is stored.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Unit {
    /// A duration in milliseconds.
    Millis,
    /// A duration in seconds.
    Seconds,
    /// A duration in seconds, or `off`, which is stored as 0.
    SecondsOrOff,
    /// A size in MiB.
    Mib,
    /// A transfer rate in MiB per second.
    MibPerSecond,
    /// A percentage.
    Percent,
}

impl Unit {
    /// Parses text into a number of this unit. Returns `None` unless that number is whole.
    pub(super) fn parse(self, text: &str) -> Option<i64> {
        if self == Self::SecondsOrOff && text == OFF {
            return Some(0);
        }
        let (sign, text) = text.strip_prefix('-').map_or((1, text), |text| (-1, text));
        let nanos = || Some(parse_duration(text).ok()?.as_nanos());
        let bytes = |text: &str| parse_size(text).ok().map(u128::from);
        let (amount, unit): (u128, u128) = match self {
            Self::Millis => (nanos()?, 1_000_000),
            Self::Seconds | Self::SecondsOrOff => (nanos()?, 1_000_000_000),
            Self::Mib => (bytes(text)?, 1 << 20),
            Self::MibPerSecond => (bytes(text.strip_suffix("/s")?)?, 1 << 20),
            Self::Percent => (text.strip_suffix('%')?.parse().ok()?, 1),
        };
        let count = i64::try_from(amount / unit).ok()?;
        amount.is_multiple_of(unit).then_some(sign * count)
    }

    /// Formats a number of this unit as users write it.
    pub(super) fn format(self, count: i64) -> String {
        let sign = if count < 0 { "-" } else { "" };
        let count = count.unsigned_abs();
        let size = || format_size(count.saturating_mul(1 << 20));
        let text = match self {
            Self::Millis => format_duration(Duration::from_millis(count)),
            Self::SecondsOrOff if count == 0 => OFF.to_owned(),
            Self::Seconds | Self::SecondsOrOff => format_duration(Duration::from_secs(count)),
            Self::Mib => size(),
            Self::MibPerSecond => format!("{}/s", size()),
            Self::Percent => format!("{count}%"),
        };
        format!("{sign}{text}")
    }

    /// Describes the values from `min` to `max`, with an example.
    pub(super) fn describe(self, min: i64, max: i64) -> String {
        let range = format!("from {} to {}", self.format(min), self.format(max));
        match self {
            Self::Millis => {
                format!("a duration {range}, such as {}", self.format(min.max(500)))
            }
            Self::Seconds => format!("a duration {range} in whole seconds, such as 12h"),
            Self::SecondsOrOff => format!("{OFF}, or {}", Self::Seconds.describe(min.max(1), max)),
            Self::Mib => format!("a size {range} in whole MiB, such as 512MiB"),
            Self::MibPerSecond => format!("a rate {range} in whole MiB, such as 64MiB/s"),
            Self::Percent => format!("a percentage {range}, such as 25%"),
        }
    }
}

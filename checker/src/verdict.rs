//! Verdicts (valid, invalid, unknown) and how several are combined into one.

use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error as _};

/// A checker's conclusion about a history. `Unknown` is not a pass: it means that the history is
/// inconclusive, for example because it has no final read or a line is malformed.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, PartialEq)]
pub enum Verdict {
    /// The history satisfies every checked property. Serialized as `true`.
    Valid,
    /// At least one property is violated. Serialized as `false`.
    Invalid,
    /// The history is inconclusive. Serialized as `"unknown"`.
    #[default]
    Unknown,
}

impl Verdict {
    /// Returns the worse of two verdicts: `Invalid` beats `Unknown`, which beats `Valid`.
    #[must_use]
    pub fn and(self, other: Self) -> Self {
        match (self, other) {
            (Self::Invalid, _) | (_, Self::Invalid) => Self::Invalid,
            (Self::Unknown, _) | (_, Self::Unknown) => Self::Unknown,
            (Self::Valid, Self::Valid) => Self::Valid,
        }
    }

    /// Returns the exit code for this verdict, as in Jepsen: 0 valid, 1 invalid, 2 unknown.
    pub fn exit_code(self) -> u8 {
        match self {
            Self::Valid => 0,
            Self::Invalid => 1,
            Self::Unknown => 2,
        }
    }

    /// `Valid` for true, `Invalid` for false.
    pub fn from_bool(valid: bool) -> Self {
        if valid { Self::Valid } else { Self::Invalid }
    }
}

impl std::fmt::Display for Verdict {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Valid => "valid",
            Self::Invalid => "invalid",
            Self::Unknown => "unknown",
        })
    }
}

impl Serialize for Verdict {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Valid => serializer.serialize_bool(true),
            Self::Invalid => serializer.serialize_bool(false),
            Self::Unknown => serializer.serialize_str("unknown"),
        }
    }
}

impl<'de> Deserialize<'de> for Verdict {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let value = serde_json::Value::deserialize(deserializer)?;
        let unknown = (value == "unknown").then_some(Self::Unknown);
        let verdict = value.as_bool().map(Self::from_bool).or(unknown);
        verdict.ok_or_else(|| D::Error::custom(r#"expected true, false or "unknown""#))
    }
}

#[cfg(test)]
mod tests {
    use super::Verdict::{self, Invalid, Unknown, Valid};

    #[test]
    fn false_beats_unknown_beats_true() {
        for (better, worse) in
            [(Valid, Valid), (Valid, Unknown), (Unknown, Invalid), (Valid, Invalid)]
        {
            assert_eq!([better.and(worse), worse.and(better)], [worse; 2]);
        }
    }

    #[test]
    fn serialization_and_exit_codes_match_jepsen() {
        let written = [Valid, Invalid, Unknown].map(|v| serde_json::to_string(&v).expect("json"));
        assert_eq!(written, ["true", "false", "\"unknown\""]);
        let read = written.map(|text| serde_json::from_str::<Verdict>(&text).expect("a verdict"));
        assert_eq!(read, [Valid, Invalid, Unknown]);
        assert_eq!([Valid, Invalid, Unknown].map(Verdict::exit_code), [0, 1, 2]);
    }
}

//! DynamoDB attribute values and their JSON encoding (`{"S": "milk"}`, `{"N": "3"}`), with decimal
//! arithmetic and item size limits.

mod set;
mod size;

use std::{collections::BTreeMap, fmt, ops::Add, str::FromStr};

use base64::{Engine, engine::general_purpose::STANDARD};
use bigdecimal::{BigDecimal, ToPrimitive, Zero};
use memchr::memmem;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

pub(crate) use self::size::{bytes_of, check_item, check_size};

/// Attributes by name.
pub(crate) type Attributes = BTreeMap<String, Value>;

/// An attribute's value.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub(crate) enum Value {
    /// A text.
    S(String),
    /// A number.
    N(Number),
    /// Bytes.
    B(Binary),
    /// True or false.
    #[serde(rename = "BOOL")]
    Bool(bool),
    /// Nothing.
    #[serde(rename = "NULL")]
    Null(bool),
    /// Values by name.
    M(Attributes),
    /// Values in their order.
    L(Vec<Self>),
    /// Distinct texts.
    #[serde(rename = "SS")]
    Texts(Set<String>),
    /// Distinct numbers.
    #[serde(rename = "NS")]
    Numbers(Set<Number>),
    /// Distinct byte strings.
    #[serde(rename = "BS")]
    Binaries(Set<Binary>),
}

/// The value of a key's attribute. Texts and bytes are ordered byte by byte.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) enum Scalar {
    S(String),
    N(Number),
    B(Binary),
}

/// A decimal number of up to 38 digits.
#[derive(Clone, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(try_from = "String", into = "String")]
pub(crate) struct Number(BigDecimal);

/// Bytes. JSON has them in Base64, and binary formats as they are.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) struct Binary(pub(crate) Vec<u8>);

/// Distinct elements: one or more, sorted.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(
    try_from = "Vec<T>",
    into = "Vec<T>",
    bound = "T: Clone + Ord + Serialize + for<'a> Deserialize<'a>"
)]
pub(crate) struct Set<T>(Vec<T>);

/// The most digits of a number.
const MAX_DIGITS: u64 = 38;
/// The greatest and the least exponent of a number's first digit.
const EXPONENTS: std::ops::RangeInclusive<i64> = -130..=125;
/// The longest text of a number that is looked at.
const MAX_NUMBER: usize = 400;

impl Value {
    /// The name of the type, as keys and messages have it.
    pub(crate) fn type_name(&self) -> &'static str {
        match self {
            Self::S(_) => "S",
            Self::N(_) => "N",
            Self::B(_) => "B",
            Self::Bool(_) => "BOOL",
            Self::Null(_) => "NULL",
            Self::M(_) => "M",
            Self::L(_) => "L",
            Self::Texts(_) => "SS",
            Self::Numbers(_) => "NS",
            Self::Binaries(_) => "BS",
        }
    }

    /// The number, if it is one.
    pub(crate) fn number(&self) -> Option<&Number> {
        if let Self::N(number) = self { Some(number) } else { None }
    }

    /// The value as a key, if its type allows that.
    pub(crate) fn scalar(&self) -> Option<Scalar> {
        match self {
            Self::S(text) => Some(Scalar::S(text.clone())),
            Self::N(number) => Some(Scalar::N(number.clone())),
            Self::B(bytes) => Some(Scalar::B(bytes.clone())),
            Self::Bool(_)
            | Self::Null(_)
            | Self::M(_)
            | Self::L(_)
            | Self::Texts(_)
            | Self::Numbers(_)
            | Self::Binaries(_) => None,
        }
    }

    /// The length of a text or of bytes, and the number of elements of other values that have some.
    pub(crate) fn size(&self) -> Option<Number> {
        let size = match self {
            Self::S(text) => text.len(),
            Self::B(bytes) => bytes.0.len(),
            Self::M(map) => map.len(),
            Self::L(list) => list.len(),
            Self::Texts(set) => set.0.len(),
            Self::Numbers(set) => set.0.len(),
            Self::Binaries(set) => set.0.len(),
            Self::N(_) | Self::Bool(_) | Self::Null(_) => return None,
        };
        Some(Number(BigDecimal::from(size as u64)))
    }

    /// Returns whether `part` is a substring of a string or binary, or an element of a list or set.
    pub(crate) fn contains(&self, part: &Self) -> bool {
        match (self, part) {
            (Self::S(text), Self::S(part)) => text.contains(part.as_str()),
            (Self::B(bytes), Self::B(part)) => memmem::find(&bytes.0, &part.0).is_some(),
            (Self::L(list), part) => list.contains(part),
            (Self::Texts(set), Self::S(part)) => set.0.contains(part),
            (Self::Numbers(set), Self::N(part)) => set.0.contains(part),
            (Self::Binaries(set), Self::B(part)) => set.0.contains(part),
            _ => false,
        }
    }
}

impl Scalar {
    /// Its bytes in the key of a record.
    pub(crate) fn bytes(&self) -> Vec<u8> {
        match self {
            Self::S(text) => text.as_bytes().to_vec(),
            Self::N(number) => number.to_string().into_bytes(),
            Self::B(bytes) => bytes.0.clone(),
        }
    }
}

impl Number {
    /// Nothing.
    pub(crate) fn zero() -> Self {
        Self(BigDecimal::zero())
    }

    /// Converts seconds to whole microseconds. Returns `None` if they are negative or too many.
    pub(crate) fn seconds_as_micros(&self) -> Option<u64> {
        (&self.0 * BigDecimal::from(1_000_000)).to_u64()
    }

    /// Returns the number with the opposite sign.
    pub(crate) fn negated(&self) -> Self {
        Self(-&self.0)
    }

    /// The difference, if it has no more digits than a number may have.
    pub(crate) fn minus(&self, other: &Self) -> Result<Self, String> {
        Self::checked(&self.0 - &other.0)
    }

    /// The sum, if it has no more digits than a number may have.
    pub(crate) fn plus(&self, other: &Self) -> Result<Self, String> {
        Self::checked(&self.0 + &other.0)
    }

    /// Validates a number's digits and exponent.
    fn checked(number: BigDecimal) -> Result<Self, String> {
        // Of the digits and the exponent first: to write a number out may take gigabytes.
        let digits = number.digits() as i64;
        let exponent = number.fractional_digit_count().saturating_neg();
        if !number.is_zero() && !EXPONENTS.contains(&exponent.saturating_add(digits - 1)) {
            return Err(
                "Number overflow. Attempting to store a number with magnitude larger than \
                        supported range"
                    .to_owned(),
            );
        }
        let number = if number.is_zero() { BigDecimal::zero() } else { number.normalized() };
        if number.digits() > MAX_DIGITS {
            return Err(
                "Attempting to store more than 38 significant digits in a Number".to_owned()
            );
        }
        Ok(Self(number))
    }
}

impl<'a> Add<&'a Self> for Number {
    type Output = Self;

    /// The sum of what was stored: it is rounded where it has too many digits.
    fn add(self, other: &'a Self) -> Self {
        let sum = self.0 + &other.0;
        Self(if sum.digits() > MAX_DIGITS { sum.with_prec(MAX_DIGITS) } else { sum })
    }
}

impl FromStr for Number {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let number = (text.len() <= MAX_NUMBER).then(|| BigDecimal::from_str(text).ok());
        let wrong = || format!("The parameter cannot be converted to a numeric value: {text}");
        Self::checked(number.flatten().ok_or_else(wrong)?)
    }
}

impl fmt::Display for Number {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.normalized().to_plain_string())
    }
}

impl TryFrom<String> for Number {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

impl From<Number> for String {
    fn from(number: Number) -> Self {
        number.to_string()
    }
}

impl From<Binary> for String {
    fn from(bytes: Binary) -> Self {
        STANDARD.encode(bytes.0)
    }
}

impl<'de> Deserialize<'de> for Binary {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        if !deserializer.is_human_readable() {
            return <&[u8]>::deserialize(deserializer).map(|bytes| Self(bytes.to_vec()));
        }
        let bytes = STANDARD.decode(String::deserialize(deserializer)?);
        bytes.map(Self).map_err(|error| de::Error::custom(format!("Base64 is invalid: {error}")))
    }
}

impl Serialize for Binary {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if serializer.is_human_readable() {
            serializer.serialize_str(&STANDARD.encode(&self.0))
        } else {
            serializer.serialize_bytes(&self.0)
        }
    }
}

impl<T: Ord> TryFrom<Vec<T>> for Set<T> {
    type Error = &'static str;

    fn try_from(mut elements: Vec<T>) -> Result<Self, Self::Error> {
        let count = elements.len();
        elements.sort_unstable();
        elements.dedup();
        match elements.len() {
            0 => Err("A set may not be empty"),
            distinct if distinct < count => Err("Input collection contains duplicates"),
            _ => Ok(Self(elements)),
        }
    }
}

impl<T> From<Set<T>> for Vec<T> {
    fn from(set: Set<T>) -> Self {
        set.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_written_plainly_and_have_at_most_38_digits() {
        let written = |text: &str| text.parse::<Number>().map(|number| number.to_string());
        for (text, plain) in
            [("3.10", "3.1"), ("1E3", "1000"), ("-0", "0"), ("007", "7"), ("1e-3", "0.001")]
        {
            assert_eq!(written(text).as_deref(), Ok(plain));
        }
        assert!(written(&"9".repeat(38)).is_ok());
        for wrong in
            [&"9".repeat(39), "", "x", "1E126", "1E-131", "1E999999999999", "1e-99999999999"]
        {
            assert!(written(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn values_have_dynamodbs_json_and_sets_no_duplicates() {
        let json =
            r#"{"M":{"a":{"BOOL":true},"b":{"B":"aGk="},"c":{"SS":["x","y"]},"d":{"L":[]}}}"#;
        let value: Value = serde_json::from_str(json).expect("it is one");
        assert_eq!(serde_json::to_string(&value).expect("it can be written"), json);
        for wrong in [r#"{"SS":["x","x"]}"#, r#"{"NS":[]}"#, r#"{"B":"?"}"#, r#"{"N":1}"#] {
            assert!(serde_json::from_str::<Value>(wrong).is_err(), "{wrong}");
        }
    }
}

//! Serde helpers for single fields, for use in `#[serde(with)]` and `#[serde(deserialize_with)]`.

use alloc::{sync::Arc, vec::Vec};

use serde::{Deserialize, Deserializer, de::Error};

/// Fixed-width little-endian integers, for random ids and hashes: their varints would be longer.
pub(crate) use postcard::fixint::le as fixed;

/// A byte string that is copied in one piece. Serde's default handles each byte separately.
pub(crate) mod bytes {
    use alloc::sync::Arc;

    use serde::{Deserialize, Deserializer, Serializer};

    pub(crate) fn serialize<S: Serializer>(bytes: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(bytes)
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Arc<[u8]>, D::Error> {
        <&[u8]>::deserialize(from).map(Arc::from)
    }
}

/// Deserializes a string with one allocation. Serde's default for `Arc<str>` makes two.
pub(crate) fn text<'de, D: Deserializer<'de>>(from: D) -> Result<Arc<str>, D::Error> {
    <&str>::deserialize(from).map(Arc::from)
}

/// Deserializes a list that must be sorted and free of duplicates.
pub(crate) fn ascending<'de, D: Deserializer<'de>, T: Deserialize<'de> + Ord>(
    from: D,
    what: &str,
) -> Result<Arc<[T]>, D::Error> {
    ascending_by(from, what, |item| item)
}

/// Deserializes a list whose keys must be sorted and distinct. `what` names the list in the error.
pub(crate) fn ascending_by<'de, D: Deserializer<'de>, T: Deserialize<'de>, K: Ord>(
    from: D,
    what: &str,
    key: impl Fn(&T) -> &K,
) -> Result<Arc<[T]>, D::Error> {
    let items = Vec::<T>::deserialize(from)?;
    if items.is_sorted_by(|a, b| key(a) < key(b)) {
        Ok(items.into())
    } else {
        Err(Error::custom(format_args!("{what} are not in ascending order")))
    }
}

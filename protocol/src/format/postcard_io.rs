//! Adapters around postcard: an output buffer, and a deserializer that preserves error messages.
//!
//! Postcard's error type discards the message of `serde::de::Error::custom`, so every failed
//! validation would read "Serde Deserialization Error". [`Reader`] has postcard parse the scalars
//! and walks sequences, options and enums itself, with an error type that keeps the message.

use alloc::{
    boxed::Box,
    string::{String, ToString},
    vec::Vec,
};
use core::fmt;

use postcard::{de_flavors::Slice, ser_flavors::Flavor};
use serde::{
    Deserialize, Deserializer, Serialize,
    de::{self, DeserializeSeed, EnumAccess, IntoDeserializer, SeqAccess, VariantAccess, Visitor},
};

use crate::{format::DecodeError, versions::context::CorruptContext};

/// Appends the encoding of `value` to `bytes`.
pub(super) fn append(bytes: Vec<u8>, value: &(impl Serialize + ?Sized)) -> Vec<u8> {
    postcard::serialize_with_flavor(value, Buffer(bytes))
        .expect("all sequences have known lengths, so encoding cannot fail")
}

/// Decodes a value that occupies all of `bytes`. `what` names its type in errors.
pub(super) fn parse<'de, T: Deserialize<'de>>(
    what: &'static str,
    bytes: &'de [u8],
) -> Result<T, DecodeError> {
    let mut reader = Reader { inner: postcard::Deserializer::from_bytes(bytes), len: bytes.len() };
    let value = T::deserialize(&mut reader).map_err(|error| error.into_decode_error(what))?;
    match reader.inner.finalize() {
        Ok([]) => Ok(value),
        Ok(rest) => Err(DecodeError::Trailing { what, bytes: rest.len() }),
        Err(why) => Err(DecodeError::Malformed { what, why }),
    }
}

/// An output buffer that, unlike postcard's `AllocVec`, can start with content and capacity.
struct Buffer(Vec<u8>);

impl Flavor for Buffer {
    type Output = Vec<u8>;

    #[inline]
    fn try_push(&mut self, byte: u8) -> postcard::Result<()> {
        self.0.push(byte);
        Ok(())
    }

    #[inline]
    fn try_extend(&mut self, bytes: &[u8]) -> postcard::Result<()> {
        // Most varints have one byte, which is not worth a call of `memcpy`.
        match bytes {
            [byte] => self.0.push(*byte),
            _ => self.0.extend_from_slice(bytes),
        }
        Ok(())
    }

    fn finalize(self) -> postcard::Result<Vec<u8>> {
        Ok(self.0)
    }
}

struct Reader<'de> {
    inner: postcard::Deserializer<'de, Slice<'de>>,
    /// The length of the whole input, which bounds the capacity reserved for any sequence.
    len: usize,
}

/// The remaining elements of a sequence, tuple or struct.
struct Elements<'a, 'de> {
    reader: &'a mut Reader<'de>,
    left: usize,
}

/// The cause is boxed so that the `Result` of every field stays small.
#[derive(Debug)]
struct Error(Box<Cause>);

#[derive(Debug)]
enum Cause {
    Postcard(postcard::Error),
    Invalid(String),
}

impl<'de> Reader<'de> {
    #[inline]
    fn scalar<T: Deserialize<'de>>(&mut self) -> Result<T, Error> {
        Ok(T::deserialize(&mut self.inner)?)
    }
}

macro_rules! scalars {
    ($($method:ident => $visit:ident,)*) => {$(
        #[inline]
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
            visitor.$visit(self.scalar()?)
        }
    )*};
}

impl<'de> Deserializer<'de> for &mut Reader<'de> {
    type Error = Error;

    scalars! {
        deserialize_bool => visit_bool,
        deserialize_u8 => visit_u8,
        deserialize_u16 => visit_u16,
        deserialize_u32 => visit_u32,
        deserialize_u64 => visit_u64,
        deserialize_u128 => visit_u128,
        deserialize_i8 => visit_i8,
        deserialize_i16 => visit_i16,
        deserialize_i32 => visit_i32,
        deserialize_i64 => visit_i64,
        deserialize_i128 => visit_i128,
        deserialize_f64 => visit_f64,
        deserialize_str => visit_borrowed_str,
        deserialize_string => visit_borrowed_str,
        deserialize_bytes => visit_borrowed_bytes,
    }

    serde::forward_to_deserialize_any! {
        f32 char byte_buf unit unit_struct map identifier ignored_any
    }

    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Error> {
        Err(de::Error::custom("the format does not support this kind of field"))
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.scalar::<Option<()>>()? {
            Some(()) => visitor.visit_some(self),
            None => visitor.visit_none(),
        }
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let len = self.scalar()?;
        self.deserialize_tuple(len, visitor)
    }

    #[inline]
    fn deserialize_tuple<V: Visitor<'de>>(self, len: usize, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_seq(Elements { reader: self, left: len })
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        len: usize,
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.deserialize_tuple(len, visitor)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.deserialize_tuple(fields.len(), visitor)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_enum(self)
    }

    fn is_human_readable(&self) -> bool {
        false
    }
}

impl<'de> SeqAccess<'de> for Elements<'_, 'de> {
    type Error = Error;

    #[inline]
    fn next_element_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, Error> {
        let Some(left) = self.left.checked_sub(1) else { return Ok(None) };
        self.left = left;
        seed.deserialize(&mut *self.reader).map(Some)
    }

    /// Gives no hint for a length that exceeds the input, so that corrupt data cannot force a large
    /// allocation. Serde caps other preallocations at 1 MiB.
    fn size_hint(&self) -> Option<usize> {
        (self.left <= self.reader.len).then_some(self.left)
    }
}

impl<'de> EnumAccess<'de> for &mut Reader<'de> {
    type Error = Error;
    type Variant = Self;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Self), Error> {
        let index = IntoDeserializer::<Error>::into_deserializer(self.scalar::<u32>()?);
        Ok((seed.deserialize(index)?, self))
    }
}

impl<'de> VariantAccess<'de> for &mut Reader<'de> {
    type Error = Error;

    fn unit_variant(self) -> Result<(), Error> {
        Ok(())
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, Error> {
        seed.deserialize(self)
    }

    fn tuple_variant<V: Visitor<'de>>(self, len: usize, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_tuple(len, visitor)
    }

    fn struct_variant<V: Visitor<'de>>(
        self,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.deserialize_tuple(fields.len(), visitor)
    }
}

impl Error {
    fn into_decode_error(self, what: &'static str) -> DecodeError {
        match *self.0 {
            Cause::Postcard(why) => DecodeError::Malformed { what, why },
            // Serde passes a custom error as text only.
            Cause::Invalid(why) if why == CorruptContext.to_string() => DecodeError::CorruptContext,
            Cause::Invalid(why) => DecodeError::Invalid(why),
        }
    }
}

impl From<postcard::Error> for Error {
    #[cold]
    fn from(why: postcard::Error) -> Self {
        Self(Box::new(Cause::Postcard(why)))
    }
}

impl de::Error for Error {
    #[cold]
    fn custom<T: fmt::Display>(why: T) -> Self {
        Self(Box::new(Cause::Invalid(why.to_string())))
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &*self.0 {
            Cause::Postcard(why) => why.fmt(f),
            Cause::Invalid(why) => f.write_str(why),
        }
    }
}

impl core::error::Error for Error {}

//! Application-defined conflict resolution (*semantic reconciliation*, section 4.4 of the Dynamo
//! paper).

use std::time::Instant;

use crate::{
    Refusal,
    client::Client,
    error::Error,
    values::{Context, Options, Written},
};

/// Defines how an application's values are encoded and how siblings are merged.
///
/// Siblings arrive in no particular order, so [`Resolver::merge`] should be commutative and
/// associative.
pub trait Resolver {
    /// The application's value type.
    type Value;

    /// Decodes bytes produced by [`Resolver::encode`].
    ///
    /// # Errors
    /// Returns a description of the problem, which callers receive as [`Error::BadValue`].
    fn decode(&self, bytes: &[u8]) -> Result<Self::Value, String>;

    /// Encodes a value for storage.
    fn encode(&self, value: &Self::Value) -> Vec<u8>;

    /// Merges two concurrently written values into one.
    fn merge(&self, left: Self::Value, right: Self::Value) -> Self::Value;

    /// Called with the number of siblings before they are merged, for metrics or logging. The
    /// default logs at debug level.
    fn on_conflict(&self, key: &[u8], siblings: usize) {
        tracing::debug!(key = %key.escape_ascii(), siblings, "siblings are merged");
    }
}

/// The result of [`Client::resolve`].
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Resolved<V> {
    /// The merged value, or `None` if the key is missing or deleted.
    pub value: Option<V>,
    /// The number of values that were read; more than 1 means that there was a conflict.
    pub siblings: usize,
    /// The causal context. A put with it replaces all the siblings that were read.
    pub context: Context,
    /// Whether the read was [degraded](crate::Found::degraded), so that values may well be missing.
    pub degraded: bool,
}

impl Client {
    /// Reads a register and merges its siblings with `resolver`. The merged value is not written
    /// back.
    ///
    /// # Errors
    /// Returns the errors of [`Client::get`], or [`Error::BadValue`] if a sibling cannot be
    /// decoded.
    pub async fn resolve<R: Resolver>(
        &self,
        key: impl AsRef<[u8]>,
        resolver: &R,
        options: &Options,
    ) -> Result<Resolved<R::Value>, Error> {
        let key = key.as_ref();
        let found = self.get(key, options).await?;
        let siblings = found.values.len();
        if siblings > 1 {
            resolver.on_conflict(key, siblings);
        }
        let mut value = None;
        for bytes in &found.values {
            let next = resolver.decode(bytes).map_err(Error::BadValue)?;
            value = Some(match value {
                Some(value) => resolver.merge(value, next),
                None => next,
            });
        }
        Ok(Resolved { value, siblings, context: found.context, degraded: found.degraded })
    }

    /// Reads a register, merges its siblings, applies `change`, and writes the result back. Returns
    /// the new value and the acknowledgement.
    ///
    /// This is not atomic: a concurrent write becomes a sibling, which the next read merges.
    /// [`Options::timeout`] applies to each read and write separately. If concurrent writes have
    /// filled the key with siblings, nothing is written, and all steps are repeated until that
    /// timeout has passed. `change` may therefore be called several times.
    ///
    /// # Errors
    /// Returns the errors of [`Client::resolve`] and [`Client::put`]. After [`Error::Unknown`], a
    /// retry may apply `change` twice.
    pub async fn update<R: Resolver>(
        &self,
        key: impl AsRef<[u8]>,
        resolver: &R,
        options: &Options,
        mut change: impl FnMut(Option<R::Value>) -> R::Value,
    ) -> Result<(R::Value, Written), Error> {
        let key = key.as_ref();
        let began = Instant::now();
        self.refuse_atomic(options).await?;
        loop {
            let Resolved { value, context, .. } = self.resolve(key, resolver, options).await?;
            let value = change(value);
            match self.put_unchecked(key, Some(&context), &resolver.encode(&value), options).await {
                Err(Error::Refused(Refusal::TooManySiblings(_)))
                    if began.elapsed() < options.timeout => {}
                result => return result.map(|written| (value, written)),
            }
        }
    }
}

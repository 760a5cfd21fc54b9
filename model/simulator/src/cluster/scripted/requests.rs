//! Constructors of keys and client requests for tests.

use std::sync::Arc;

use cartwheel_protocol::{
    bucket::BucketName,
    id::{AddId, PutId},
    key::Key,
    object::Addition,
    request::{Operation, Request},
};

/// Returns the key `name` in `bucket`.
pub fn key(bucket: &str, name: impl AsRef<[u8]>) -> Key {
    Key::new(BucketName::new(bucket).expect("a valid name"), name.as_ref())
}

/// Returns a put without a context.
pub fn put(put_id: u128, value: impl Into<Arc<[u8]>>) -> Operation {
    Operation::Put { context: None, put_id: PutId(put_id), time_us: 0, value: value.into() }
}

/// Returns an operation that adds one unit of "milk" to a cart.
pub fn add_milk(add_id: u128) -> Operation {
    let add = [Addition::new(AddId(add_id), "milk", 1)].into();
    Operation::Change { cancel: [].into(), add, context: None }
}

/// Returns an operation that removes an addition from a cart.
pub fn cancel(add_id: u128) -> Operation {
    Operation::Change { cancel: [AddId(add_id)].into(), add: [].into(), context: None }
}

/// Returns a sloppy request with the bucket's default quorum.
pub fn sloppy(key: Key, operation: Operation) -> Request {
    Request { key, operation, quorum: None, strict: false, timeout_ms: 1_000 }
}

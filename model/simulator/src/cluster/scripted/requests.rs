//! Keys and client requests as tests need them.

use std::sync::Arc;

use cartwheel_protocol::{
    bucket::BucketName,
    id::{AddId, PutId},
    key::Key,
    object::Addition,
    request::{Operation, Request},
};

/// A key by its bucket and its name.
pub fn key(bucket: &str, name: impl AsRef<[u8]>) -> Key {
    Key::new(BucketName::new(bucket).expect("a valid name"), name.as_ref())
}

/// A put whose client has read nothing.
pub fn put(put_id: u128, value: impl Into<Arc<[u8]>>) -> Operation {
    Operation::Put { context: None, put_id: PutId(put_id), time_us: 0, value: value.into() }
}

/// Adds one milk to a cart.
pub fn add_milk(add_id: u128) -> Operation {
    let add = [Addition { add_id: AddId(add_id), sku: "milk".into(), quantity: 1 }].into();
    Operation::Change { cancel: [].into(), add, context: None }
}

/// Takes an addition out of a cart.
pub fn cancel(add_id: u128) -> Operation {
    Operation::Change { cancel: [AddId(add_id)].into(), add: [].into(), context: None }
}

/// A sloppy request with the quorum of its bucket.
pub fn sloppy(key: Key, operation: Operation) -> Request {
    Request { key, operation, quorum: None, strict: false, timeout_ms: 1_000 }
}

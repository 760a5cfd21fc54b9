//! Messages with deltas to encode in tests: one of each kind by hand, and any by proptest.

use alloc::vec::Vec;

use proptest::prelude::*;

use super::samples::{any_key, any_object, any_seen, dot, key, siblings};
use crate::{
    id::{Incarnation, NodeId, RequestId},
    message::{Body, Unseen},
    versions::{delta::Delta, version::VersionVector},
};

pub(super) fn deltas() -> Vec<(&'static str, Body)> {
    let request =
        RequestId { coordinator: Incarnation(0x11), caller: Incarnation(0x22), number: 300 };
    let slot = NodeId(0x0303);
    let key = key("default", "k");
    let seen = VersionVector::from_dots([dot(1, 1, 3)]);
    let delta = Delta::new(&siblings(), &seen);
    let deltas = [
        ("get unseen", Unseen::Get { request, key: key.clone(), seen }),
        ("get unseen ok", Unseen::GetOk { request, delta: delta.clone() }),
        ("put unseen", Unseen::Put { request, slot, key: key.clone(), delta: delta.clone() }),
        ("put lacks", Unseen::PutLacks { request, slot }),
        ("repair unseen", Unseen::Repair { key, delta }),
    ];
    deltas.map(|(name, unseen)| (name, unseen.into())).into()
}

pub(super) fn any_delta() -> impl Strategy<Value = Body> {
    let request =
        RequestId { coordinator: Incarnation(1), caller: Incarnation(u64::MAX), number: 5 };
    let slot = NodeId(u64::MAX);
    (any_key(), any_object(), any_seen(), 0..5).prop_map(move |(key, object, seen, kind)| {
        let delta = Delta::new(&object, &seen);
        let unseen = match kind {
            0 => Unseen::Get { request, key, seen },
            1 => Unseen::GetOk { request, delta },
            2 => Unseen::Put { request, slot, key, delta },
            3 => Unseen::PutLacks { request, slot },
            _ => Unseen::Repair { key, delta },
        };
        unseen.into()
    })
}

//! Message kinds, by name and number for traces and for the simulator's fault injection, and their
//! wire versions.

use super::{Body, DeltaBody, Message};
use crate::wire_version::{BASE_VERSION, DIGEST_READ_VERSION};

/// The names of all message kinds, as printed in traces.
pub const MESSAGE_KINDS: [&str; 29] = [
    "Put",
    "PutOk",
    "Get",
    "GetOk",
    "Repair",
    "Handoff",
    "HandoffOk",
    "Sync",
    "SyncPage",
    "Compare",
    "CompareOk",
    "Keys",
    "KeysOk",
    "Forward",
    "ForwardOk",
    "Recover",
    "RecoverOk",
    "Judge",
    "JudgeOk",
    "Reap",
    "Outdated",
    "GetUnseen",
    "GetUnseenOk",
    "PutUnseen",
    "PutLacks",
    "RepairUnseen",
    "PutChange",
    "GetIfDifferent",
    "GetEqual",
];

impl Message {
    /// Returns the index of the message's kind in [`MESSAGE_KINDS`].
    pub fn kind(&self) -> usize {
        match &self.body {
            Body::Put { .. } => 0,
            Body::PutOk { .. } => 1,
            Body::Get { .. } => 2,
            Body::GetOk { .. } => 3,
            Body::Repair { .. } => 4,
            Body::Handoff { .. } => 5,
            Body::HandoffOk { .. } => 6,
            Body::Sync { .. } => 7,
            Body::SyncPage { .. } => 8,
            Body::Compare { .. } => 9,
            Body::CompareOk { .. } => 10,
            Body::Keys { .. } => 11,
            Body::KeysOk { .. } => 12,
            Body::Forward { .. } => 13,
            Body::ForwardOk { .. } => 14,
            Body::Recover { .. } => 15,
            Body::RecoverOk { .. } => 16,
            Body::Judge => 17,
            Body::JudgeOk { .. } => 18,
            Body::Reap { .. } => 19,
            Body::Outdated => 20,
            Body::Delta(DeltaBody::Get { .. }) => 21,
            Body::Delta(DeltaBody::GetOk { .. }) => 22,
            Body::Delta(DeltaBody::Put { .. }) => 23,
            Body::Delta(DeltaBody::PutLacks { .. }) => 24,
            Body::Delta(DeltaBody::Repair { .. }) => 25,
            Body::Delta(DeltaBody::Change { .. }) => 26,
            Body::Delta(DeltaBody::GetIfDifferent { .. }) => 27,
            Body::Delta(DeltaBody::GetEqual { .. }) => 28,
        }
    }
}

impl Body {
    /// The wire version that introduced the message. It may be sent only in a view that has at
    /// least this version (U1). That includes a response, whose request may come from a newer view.
    pub(crate) fn wire_version(&self) -> u8 {
        match self {
            Self::Delta(DeltaBody::GetIfDifferent { .. } | DeltaBody::GetEqual { .. }) => {
                DIGEST_READ_VERSION
            }
            Self::Put { .. }
            | Self::PutOk { .. }
            | Self::Get { .. }
            | Self::GetOk { .. }
            | Self::Repair { .. }
            | Self::Handoff { .. }
            | Self::HandoffOk { .. }
            | Self::Sync { .. }
            | Self::SyncPage { .. }
            | Self::Compare { .. }
            | Self::CompareOk { .. }
            | Self::Keys { .. }
            | Self::KeysOk { .. }
            | Self::Forward { .. }
            | Self::ForwardOk { .. }
            | Self::Recover { .. }
            | Self::RecoverOk { .. }
            | Self::Judge
            | Self::JudgeOk { .. }
            | Self::Reap { .. }
            | Self::Outdated
            | Self::Delta(DeltaBody::Get { .. })
            | Self::Delta(DeltaBody::GetOk { .. })
            | Self::Delta(DeltaBody::Put { .. })
            | Self::Delta(DeltaBody::PutLacks { .. })
            | Self::Delta(DeltaBody::Repair { .. })
            | Self::Delta(DeltaBody::Change { .. }) => BASE_VERSION,
        }
    }
}

#[cfg(test)]
mod tests {
    use alloc::string::ToString;

    use super::*;
    use crate::{
        bucket::BucketName,
        id::{Incarnation, NodeId, RequestId},
        key::{Key, Partition},
        ring::view::ViewId,
    };

    #[test]
    fn kind_name_matches_display_prefix() {
        let incarnation = Incarnation(1);
        let request = RequestId { coordinator: incarnation, caller: incarnation, number: 1 };
        let key = Key::new(BucketName::new("carts").expect("a valid name"), *b"k");
        let last = MESSAGE_KINDS.len() - 1;
        for body in [
            Body::PutOk { request, slot: NodeId(1) },
            Body::HandoffOk { receipts: [].into() },
            Body::Judge,
            Body::Outdated,
            Body::Delta(DeltaBody::PutLacks { request, slot: NodeId(1), key }),
        ] {
            let message = Message { view: ViewId::of_layout(1), partition: Partition(0), body };
            let text = message.to_string();
            assert_eq!(text.split(' ').next(), Some(MESSAGE_KINDS[message.kind()]));
            assert!(message.kind() < last);
        }
    }
}

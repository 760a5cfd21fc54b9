//! Corrupt and invalid views and membership messages.

use alloc::{
    string::{String, ToString},
    sync::Arc,
};
use core::fmt::Debug;

use proptest::prelude::*;

use super::{
    decode_view, encode_view,
    golden::{self, Sample},
    member_samples as samples,
};
use crate::{
    bucket::Bucket,
    format::*,
    key::Partitions,
    membership::{Ballot, Decree, GossipDigest, MemberMessage, Vote, outcome},
    ring::{Command, Layout, reap_page::Reaped, view::Change},
};

proptest! {
    #[test]
    fn corrupt_member_bytes_never_panic(at: prop::sample::Index, bit: usize, len: usize) {
        let all = golden::membership();
        let Sample { name, bytes, reencode, .. } = at.get(&all);
        let mut corrupt = bytes.clone();
        let bit = bit % (8 * bytes.len());
        corrupt[bit / 8] ^= 1 << (bit % 8);
        match reencode(&corrupt) {
            // A state that now needs a future wire version is written so that it is refused (U1).
            Ok(written) if written[0] > Formats::SUPPORTED.newest => {
                prop_assert_eq!(reencode(&written), Err(DecodeError::Format(written[0])));
            }
            // Any other value that decodes must round-trip.
            Ok(written) => prop_assert_eq!(reencode(&written), Ok(written)),
            Err(why) => prop_assert!(!why.to_string().is_empty()),
        }
        let truncated = &bytes[..len % bytes.len()];
        prop_assert!(reencode(truncated).is_err(), "{name} decodes although truncated");
        let longer = [bytes.as_slice(), &[0]].concat();
        let is_refused = matches!(reencode(&longer), Err(DecodeError::Trailing { bytes: 1, .. }));
        prop_assert!(is_refused, "{name} decodes with a trailing byte");
    }

    #[test]
    fn random_bytes_never_panic(mut bytes in proptest::collection::vec(any::<u8>(), 1..300)) {
        bytes[0] = BASE_VERSION;
        for reencode in [
            |bytes: &[u8]| decode_view(bytes).map(|view| encode_view(&view)),
            |bytes: &[u8]| decode_member_message(bytes).map(|m| encode_member_message(&m)),
            |bytes: &[u8]| decode_persistent_state(bytes).map(|it| encode_persistent_state(&it)),
            |bytes: &[u8]| decode_incarnations(bytes).map(|runs| encode_incarnations(&runs)),
        ] {
            if let Ok(written) = reencode(&bytes) {
                prop_assert_eq!(reencode(&written), Ok(written));
            }
        }
    }
}

#[test]
fn any_flipped_bit_in_a_layout_is_detected() {
    let bytes = encode_view(&samples::single());
    // The layout follows the format version and the view id, and precedes four zero bytes and the
    // wire version.
    let start = 1 + 1 + 1 + 1 + 8;
    let end = bytes.len() - 5;
    for at in start..end {
        let mut corrupt = bytes.clone();
        corrupt[at] ^= 1;
        assert!(decode_view(&corrupt).is_err(), "corruption of byte {at} was not detected");
    }
}

fn reason<T: Debug>(decoded: Result<T, DecodeError>) -> String {
    decoded.expect_err("an invariant is broken").to_string()
}

#[test]
fn invalid_view_is_rejected() {
    let mut bytes = encode_view(&samples::single());
    bytes[1] = 2;
    assert!(reason(decode_view(&bytes)).contains("does not match its layouts"));
    let mut bytes = encode_view(&samples::single());
    bytes[2] = 1;
    assert!(reason(decode_view(&bytes)).contains("does not match its layouts"));
    // Insert an accepted loss. That list precedes the other empty lists of the change, the three
    // bytes of empty reap state and the wire version.
    let at = bytes.len() - 7;
    bytes.splice(at..=at, [1].into_iter().chain([0; 8]));
    assert!(reason(decode_view(&bytes)).contains("no next layout"));
    let joint = encode_view(&samples::joint());
    let loss = 2_u64.to_le_bytes();
    let at = joint.windows(9).rposition(|part| part == [&[1], &loss[..]].concat());
    let mut twice = joint.clone();
    twice.splice(
        at.expect("the loss is encoded")..=at.expect("the loss is encoded"),
        [2].into_iter().chain(loss),
    );
    assert!(reason(decode_view(&twice)).contains("accepted losses"));
    let mut bytes = encode_view(&samples::single());
    *bytes.last_mut().expect("the wire version is last") -= 1;
    assert!(reason(decode_view(&bytes)).contains("wire version is lower"));
}

#[test]
fn saved_state_with_a_view_or_vote_of_a_newer_version_is_refused() {
    let next = Formats::SUPPORTED.newest + 1;
    let view = samples::single();
    let commands = [samples::staged(1, Command::Upgrade(next))].into();
    let decree = Decree::Joint { commands, withdrawn: [].into(), reaped: Reaped::default() };
    let upgraded = outcome(&view, &decree).expect("the decree is valid");
    let accepted = Some(Vote { ballot: Ballot::default(), decree });
    let undecided = PersistentState { accepted, ..PersistentState::new(Arc::new(view)) };
    for saved in [undecided, PersistentState::new(Arc::new(upgraded))] {
        let bytes = encode_persistent_state(&saved);
        assert_eq!(decode_persistent_state(&bytes), Err(DecodeError::Format(next)));
    }
}

#[test]
fn unsorted_gossip_is_rejected() {
    let (_, message) = &samples::messages()[0];
    let MemberMessage::Gossip { digest: GossipDigest { row_digests, staged }, view } =
        message.clone()
    else {
        unreachable!("the first sample is gossip");
    };
    let gossip = |row_digests, staged| MemberMessage::Gossip {
        digest: GossipDigest { row_digests, staged },
        view,
    };
    let mut reversed = row_digests.to_vec();
    reversed.reverse();
    let message = gossip(reversed.into(), staged.clone());
    let bytes = encode_member_message(&message.into());
    assert!(reason(decode_member_message(&bytes)).contains("nodes of a gossip digest"));
    let mut reversed = staged.to_vec();
    reversed.reverse();
    let message = gossip(row_digests, reversed.into());
    let bytes = encode_member_message(&message.into());
    assert!(reason(decode_member_message(&bytes)).contains("ids of staged changes"));
}

#[test]
fn invalid_joint_view_is_rejected() {
    let rejected = |next: &Layout, change| {
        let view = samples::single().joint(1, Arc::new(next.clone()), change, Reaped::default());
        reason(decode_view(&encode_view(&view)))
    };
    let form = |partitions, buckets| {
        let partitions = Partitions::new(partitions).expect("a power of two");
        Layout::form((1..=4).map(samples::member), partitions, buckets).expect("a valid layout")
    };
    let joint = samples::joint();
    let settled = (0..=Change::MAX_SETTLED as u128).collect();
    let next = joint.next().expect("the view is joint");
    assert!(rejected(next, Change { settled, ..Change::default() }).contains("too many changes"));
    let more_partitions = form(8, joint.layout().buckets().to_vec());
    assert!(rejected(&more_partitions, Change::default()).contains("differ in their partitions"));
    assert!(
        rejected(&form(4, Bucket::built_in()), Change::default())
            .contains("lacks a replication factor")
    );
}

#[test]
fn invalid_partition_count_is_rejected() {
    let mut bytes = encode_view(&samples::single());
    // The version and the view id precede the layout's number and hash.
    bytes[1 + 11 + 1 + 16] = 3;
    assert!(reason(decode_view(&bytes)).contains("power of two"));
}

//! A key's version vector grows with the number of incarnations that wrote it, not with the number
//! of writes. Reap rounds prune the entries of ended incarnations. The paper's truncation gives a
//! fixed bound instead, but can resurrect overwritten values.

use cartwheel_protocol::id::NodeId;
use proptest::{collection::vec, prelude::*};

use crate::support::metadata::{Workload, WrittenKey};

/// An upper bound on the fixed overhead of an encoded record or context, in bytes.
const FIXED_BYTES: usize = 128;
/// Bytes of a version vector's entry: a random incarnation, and two small numbers.
const ENTRY_BYTES: usize = 8 + 2 + 3;
/// Bytes of a cancelled add_id.
const CANCELLED_BYTES: usize = 16;
/// The overhead of a live entry in bytes: its dot and ids.
const LIVE_BYTES: usize = 40;

/// One event at an owner.
#[derive(Clone, Copy, Debug)]
enum Step {
    Restart { node: u64 },
    Write { node: u64, count: u8 },
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let step = prop_oneof![
        (1..=3_u64).prop_map(|node| Step::Restart { node }),
        (1..=3_u64, 1..5_u8).prop_map(|(node, count)| Step::Write { node, count }),
    ];
    vec(step, 1..40)
}

proptest! {
    #[test]
    fn version_vector_has_at_most_one_entry_per_writing_incarnation(
        steps in steps(),
        workload in prop_oneof![Just(Workload::Register), Just(Workload::Cart)],
    ) {
        let mut key = WrittenKey::new(workload, None);
        key.write_in_turn(1);
        // Count the incarnations that wrote the key, and track whether each current one has.
        let mut writers = 1;
        let mut has_written = [true, false, false];
        for step in steps {
            match step {
                Step::Restart { node } => {
                    key.restart(NodeId(node));
                    has_written[node as usize - 1] = false;
                }
                Step::Write { node, count } => {
                    for _ in 0..count {
                        key.write(NodeId(node));
                    }
                    let had_written = std::mem::replace(&mut has_written[node as usize - 1], true);
                    writers += usize::from(!had_written);
                }
            }
        }
        let cost = key.cost();
        // An incarnation whose requests changed nothing has created no dot.
        prop_assert!(cost.clock_entries <= writers, "{cost:?} after {writers} writers");
        if workload == Workload::Register {
            prop_assert_eq!(cost.clock_entries, writers);
        }
        let max_bytes = FIXED_BYTES + ENTRY_BYTES * cost.clock_entries;
        prop_assert!(cost.context_bytes <= max_bytes, "{cost:?}");
        let more = cost.content_bytes + CANCELLED_BYTES * cost.cancelled + LIVE_BYTES;
        prop_assert!(cost.record_bytes <= max_bytes + more, "{cost:?}");
    }
}

#[test]
#[ignore = "slow: simulates 10,000 writes"]
fn version_vector_grows_with_restarts_not_writes() {
    for (workload, clock_entries, expected) in [
        (Workload::Register, None, 300),
        (Workload::Cart, None, 300),
        (Workload::Register, Some(10), 10),
        (Workload::Cart, Some(10), 10),
    ] {
        let mut key = WrittenKey::new(workload, clock_entries);
        for _ in 0..100 {
            key.write_in_turn(100);
            key.rolling_restart();
        }
        let cost = key.cost();
        // A merge can bring back entries that another replica has truncated.
        let allowed = expected..=expected + 2;
        let is_allowed = allowed.contains(&cost.clock_entries);
        assert!(is_allowed, "{workload:?}, truncated to {clock_entries:?}: {cost:?}");
    }
}

#[test]
fn reaping_keeps_current_incarnations_and_live_entries() {
    for workload in [Workload::Register, Workload::Cart] {
        let mut key = WrittenKey::new(workload, None);
        for _ in 0..20 {
            key.write_in_turn(100);
            key.rolling_restart();
        }
        key.write_in_turn(3);
        let before = key.cost();
        let shown = key.read(NodeId(2)).entries;
        key.reap(100);
        let after = key.cost();
        assert!(before.clock_entries > 50 && after.clock_entries <= 3, "{workload:?}: {after:?}");
        assert_eq!(key.read(NodeId(2)).entries, shown, "live entries are kept");
        assert_eq!(after.content_bytes, before.content_bytes);
        if workload == Workload::Cart {
            assert!(before.cancelled > 900 && (1..=50).contains(&after.cancelled), "{after:?}");
        }
    }
}

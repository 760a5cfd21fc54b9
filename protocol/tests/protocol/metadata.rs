//! Metadata of a key: it is bounded by the number of process starts, not by the number of writes.
//! Reap rounds remove what ended runs have left. The paper's truncation bounds it by a number, and
//! brings back what was replaced.

use cartwheel_protocol::id::NodeId;
use proptest::{collection::vec, prelude::*};

use crate::support::metadata::{Workload, WrittenKey};

/// Bytes of a record or a context in format 1 that do not grow with anything, generously.
const FIXED_BYTES: usize = 128;
/// Bytes of a version vector's entry in format 1: a random incarnation, and two small numbers.
const ENTRY_BYTES: usize = 8 + 2 + 3;
/// Bytes of a cancelled add_id.
const CANCELLED_BYTES: usize = 16;
/// Bytes of a live entry beside its content: its dot and ids.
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
    fn a_key_costs_an_entry_for_each_run_that_wrote_to_it_and_no_more(
        steps in steps(),
        workload in prop_oneof![Just(Workload::Register), Just(Workload::Cart)],
    ) {
        let mut key = WrittenKey::new(workload, None);
        key.write_in_turn(1);
        // Runs that have written to the key, and whether each node's present run is one of them.
        let mut runs = 1;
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
                    runs += usize::from(!had_written);
                }
            }
        }
        let cost = key.cost();
        // A run whose only write was a cancellation has made no dot.
        prop_assert!(cost.clock_entries <= runs, "{cost:?} after {runs} runs");
        if workload == Workload::Register {
            prop_assert_eq!(cost.clock_entries, runs);
        }
        let most = FIXED_BYTES + ENTRY_BYTES * cost.clock_entries;
        prop_assert!(cost.context_bytes <= most, "{cost:?}");
        let more = cost.content_bytes + CANCELLED_BYTES * cost.cancelled + LIVE_BYTES;
        prop_assert!(cost.record_bytes <= most + more, "{cost:?}");
    }
}

#[test]
fn ten_thousand_writes_and_a_hundred_rolling_restarts_cost_what_the_restarts_do() {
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
        // A copy that was merged also has entries that others have dropped.
        let allowed = expected..=expected + 2;
        let is_allowed = allowed.contains(&cost.clock_entries);
        assert!(is_allowed, "{workload:?}, truncated to {clock_entries:?}: {cost:?}");
    }
}

#[test]
fn a_reap_round_leaves_the_clock_entries_of_present_runs_and_what_is_live() {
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
        assert_eq!(key.read(NodeId(2)).entries, shown, "nothing that is live goes");
        assert_eq!(after.content_bytes, before.content_bytes);
        if workload == Workload::Cart {
            assert!(before.cancelled > 900 && (1..=50).contains(&after.cancelled), "{after:?}");
        }
    }
}

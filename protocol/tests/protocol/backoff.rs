//! Backoff of retransmissions to unresponsive owners.

use std::collections::BTreeMap;

use cartwheel_protocol::{
    Config, Effect, Effects, Input, Replica, Timer,
    id::{ClusterId, Incarnation, NodeId},
    key::RecordKey,
    record::Record,
    request::{Operation, Request},
};

use crate::support::{
    layouts::view,
    requests::{key, put, sloppy},
};

/// Returns the first eight retry delays, in milliseconds, of a coordinator that gets no response.
fn pauses(nodes: &[u64], operation: Operation, strict: bool) -> Vec<u32> {
    let view = view(nodes.iter().copied(), 2);
    let key = key("default", "k");
    let owner: NodeId = view.owners(view.partitions().of(&key), 3)[0];
    let mut replica = Replica::new(owner, Incarnation(1), Config::new(ClusterId(7)));
    let mut disk = BTreeMap::<RecordKey, Record>::new();
    replica.step(&mut disk, Input::View(view), &mut Effects::new());
    let request = Request { strict, ..sloppy(key, operation) };
    let mut input = Input::Request { number: 1, request };
    let mut pauses = Vec::new();
    for _ in 0..8 {
        let mut effects = Effects::new();
        replica.step(&mut disk, input, &mut effects);
        assert!(effects.iter().any(|effect| matches!(effect, Effect::Send { .. })), "{effects:?}");
        let timer = effects.iter().find_map(|effect| {
            let Effect::SetTimer { timer, after_ms, .. } = effect else { return None };
            matches!(timer, Timer::Fallback(_)).then_some((*timer, *after_ms))
        });
        let (timer, after_ms) = timer.expect("the coordinator keeps trying");
        pauses.push(after_ms);
        input = Input::Timeout(timer);
    }
    pauses
}

#[test]
fn retransmissions_back_off_up_to_a_limit() {
    for operation in [put(1, *b"v"), Operation::Get] {
        for strict in [false, true] {
            let pauses = pauses(&[1, 2, 3], operation.clone(), strict);
            assert_eq!(pauses, [50, 50, 100, 200, 400, 800, 800, 800], "strict: {strict}");
        }
    }
}

#[test]
fn backoff_begins_only_when_every_fallback_has_been_asked() {
    for operation in [put(1, *b"v"), Operation::Get] {
        // Each timeout tries two of the six fallbacks, one per unresponsive owner.
        let pauses = pauses(&[1, 2, 3, 4, 5, 6, 7, 8, 9], operation, false);
        assert_eq!(pauses, [50, 50, 50, 50, 50, 100, 200, 400]);
    }
}

//! Replication of carts by their changes (V3), compared with replication of whole objects.

use std::collections::BTreeMap;

use cartwheel_protocol::{
    Content, Effect, SyncToken,
    id::{AddId, NodeId},
    object::{Addition, MergePolicy, Object},
    record::Stored,
    request::Operation,
};
use cartwheel_simulator::scripted::{NodeEffect, Replicas, Setup};
use proptest::{
    collection::vec,
    prelude::*,
    sample::Index,
    test_runner::{TestCaseResult, TestRunner},
};

use crate::support::requests::{key, sloppy};

/// One event in a cluster of three owners.
#[derive(Clone, Debug)]
enum Step {
    /// A write. Ids come from a small range, so many writes are retries or come after a removal.
    Write { at: u64, cancel: Vec<u8>, add: Vec<u8> },
    /// The delivery of any message in flight, which stays in flight if it is duplicated.
    Deliver { which: Index, is_duplicated: bool },
}

fn step() -> impl Strategy<Value = Step> {
    let ids = || vec(1..12_u8, 0..3);
    prop_oneof![
        1 => (1..=3_u64, ids(), ids())
            .prop_map(|(at, cancel, add)| Step::Write { at, cancel, add }),
        4 => (any::<Index>(), prop::bool::weighted(0.2))
            .prop_map(|(which, is_duplicated)| Step::Deliver { which, is_duplicated }),
    ]
}

/// Checks that an owner that acknowledges a write stores what a merge of the coordinator's whole
/// object would have given, and that the owners end up equal without any repair.
fn agrees_with_whole_objects(steps: &[Step]) -> TestCaseResult {
    let mut cluster = Replicas::new(&Setup { nodes: 3, ..Setup::default() });
    let cart = cluster.view.place(key("carts", "c"));
    let policy = MergePolicy::of(cluster.view.bucket(&cart.key.bucket).expect("a bucket"));
    let object_at = |cluster: &Replicas, node| match cluster.stored(node, &cart) {
        Stored::Found(record) => record.object,
        Stored::Absent | Stored::Corrupt => Object::new(),
    };
    let is_ack = |of: &NodeEffect| matches!(of.effect, Effect::Sync(SyncToken::Acknowledge { .. }));
    let mut wholes = BTreeMap::new();
    for step in steps {
        match step {
            Step::Write { at, cancel, add } => {
                let cancel = cancel.iter().map(|id| AddId((*id).into())).collect();
                let add = add.iter().map(|id| Addition::new(AddId((*id).into()), "milk", 1));
                let change = Operation::Change { cancel, add: add.collect(), context: None };
                let number = cluster.request(NodeId(*at), sloppy(cart.key.clone(), change));
                wholes.insert(number, object_at(&cluster, NodeId(*at)));
            }
            Step::Deliver { .. } if cluster.net.is_empty() => {}
            Step::Deliver { which, is_duplicated } => {
                let flight = cluster.net.remove(which.index(cluster.net.len()));
                cluster.net.extend(is_duplicated.then(|| flight.clone()));
                let mut expected = object_at(&cluster, flight.to);
                let is_acknowledged = cluster.deliver(flight.clone()).iter().any(is_ack);
                if let Some(Content::Write { request, .. }) = flight.message.content()
                    && is_acknowledged
                {
                    expected = expected.merge(&wholes[&request.number], policy);
                }
                prop_assert_eq!(object_at(&cluster, flight.to), expected, "{}", flight);
            }
        }
    }
    cluster.run_until_idle();
    let merged = wholes.values().fold(Object::new(), |all, whole| all.merge(whole, policy));
    for node in cluster.ids() {
        prop_assert_eq!(&object_at(&cluster, node), &merged, "{}", node);
    }
    Ok(())
}

/// Searches for steps after which changes and whole objects disagree.
fn search(config: ProptestConfig) -> Result<(), String> {
    let mut runner = TestRunner::new(ProptestConfig { failure_persistence: None, ..config });
    let run = |steps: Vec<Step>| agrees_with_whole_objects(&steps);
    runner.run(&vec(step(), 1..80), run).map_err(|error| error.to_string())
}

#[test]
fn changes_in_any_order_and_with_duplicates_agree_with_whole_objects() {
    assert_eq!(search(ProptestConfig::default()), Ok(()));
}

#[cfg(feature = "mutants")]
#[test]
fn mutants_of_changes_disagree_with_whole_objects() {
    use cartwheel_protocol::mutants::{Mutant, enable};

    for mutant in [
        Mutant::ChangeIgnoresGaps,
        Mutant::ChangeOmitsKnownAddition,
        Mutant::ChangeOmitsCancellations,
        Mutant::RemovalTakesNoDot,
    ] {
        let config = ProptestConfig { cases: 2_000, max_shrink_iters: 0, ..Default::default() };
        let _guard = enable(Some(mutant));
        assert!(search(config).is_err(), "{mutant} passes");
    }
}

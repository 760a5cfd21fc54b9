//! A layout change finishes only once a quorum of the old owners has adopted it (rule L3).

use cartwheel_protocol::{id::NodeId, ring::Command};
use cartwheel_simulator::scripted::members::{Members, bucket, change};

/// Changes the layout while n4 is cut off. With R = 1 and W = 3, every owner must see the change.
fn change_without_one_owner() -> Result<(), String> {
    let mut cluster = Members::new(1, 4, bucket(1, 3));
    cluster.cut(&[4]);
    cluster.stage(1, change(1, 1, Command::Weight(NodeId(1), 3)));
    cluster.run(5_000)?;
    cluster.heal();
    cluster.wait(60_000, "the change is done", Members::is_settled)
}

#[test]
fn a_change_finishes_when_its_owners_have_seen_it() {
    assert_eq!(change_without_one_owner(), Ok(()));
}

#[cfg(feature = "mutants")]
#[test]
fn a_change_that_finishes_without_a_quorum_is_detected() {
    use cartwheel_properties::Property;
    use cartwheel_protocol::mutants::{self, Mutant};

    let _guard = mutants::enable(Some(Mutant::FinishBeforeAdoption));
    let why = change_without_one_owner().expect_err("n4 has not seen the change");
    assert!(why.contains(Property::ChangesReachQuorum.name()), "{why}");
    assert!(why.contains(" adopts "), "the failure has no event log: {why}");
}

//! Snapshots that the audit must accept, and similar ones that it must reject.

use cartwheel_protocol::{
    id::Incarnation,
    object::{Addition, Entry},
    vector_clock::{Actor, Dot, VersionVector},
};

use super::*;

/// What one node has of the audited addition.
#[derive(Clone, Copy)]
enum Has {
    Live,
    Absent,
    /// The node's vector clock covers the addition, which the node lacks.
    Covered,
}

use Has::{Absent, Covered, Live};

/// Returns the stores of nodes that are in two zones by turns.
fn stores(copies: &[Has], spread: Spread) -> Vec<Store> {
    let dot = Dot { actor: Actor { incarnation: Incarnation(1), n: 1 }, counter: 1 };
    let cart = |entries| Object::from_parts(VersionVector::from_dots([dot]), entries, Vec::new());
    let store = |(node, copy): (usize, &Has)| {
        let cart = match copy {
            Live => cart(vec![(dot, Entry::Addition(Addition::new(AddId(7), "milk", 1)))]),
            Absent => Object::new(),
            Covered => cart(Vec::new()),
        };
        let domain = if spread == Spread::Zone { node % 2 } else { node };
        Store { node: NodeNumber(node), domain, carts: [("ann".to_owned(), cart)].into() }
    };
    copies.iter().enumerate().map(store).collect()
}

/// Returns a moment with one addition, which was invoked after 10 s.
fn moment() -> Moment {
    let add_id = Uuid::from_u128(7).to_string();
    let addition = LiveAddition {
        add_id,
        strict: false,
        invoked: Duration::from_secs(10),
        has_converged: false,
    };
    Moment {
        due: vec![("ann".to_owned(), vec![addition])],
        fewest_domains: 5,
        fewest_domains_with_lost: 5,
        ..Moment::default()
    }
}

fn audit(w: u8, spread: Spread, moment: &Moment, copies: &[Has]) -> Audit {
    let mut judge = Judge::new(3, Some(w), spread);
    judge.check(moment, &stores(copies, spread));
    judge.audit
}

#[test]
fn addition_needs_w_nodes_or_zones() {
    let short = |w, spread, copies| audit(w, spread, &moment(), copies).short_count;
    assert_eq!(short(2, Spread::Node, &[Live, Absent, Live]), 0);
    assert_eq!(short(3, Spread::Node, &[Live, Absent, Live]), 1);
    assert_eq!(short(2, Spread::Zone, &[Live, Absent, Live]), 1);
    assert_eq!(short(2, Spread::Zone, &[Live, Live, Absent]), 0);
    assert_eq!(short(2, Spread::Node, &[Live]), 1);
    assert_eq!(short(1, Spread::Node, &[Live]), 0);
    assert_eq!(short(1, Spread::Node, &[]), 1);
}

#[test]
fn copies_that_a_merge_would_erase_do_not_count() {
    let found = audit(2, Spread::Node, &moment(), &[Live, Live, Covered]).short.remove(0);
    assert_eq!((found.holders.len(), found.lost_without.len()), (2, 0));
}

#[test]
fn loss_excuses_one_copy_of_the_additions_that_it_overlaps() {
    let judged = |ended_s, copies| {
        let moment = Moment { losses: vec![Duration::from_secs(ended_s)], ..moment() };
        let found = audit(2, Spread::Node, &moment, copies);
        (found.short_count, found.full_count)
    };
    assert_eq!(judged(11, &[Live]), (0, 0));
    assert_eq!(judged(11, &[Absent]), (1, 0));
    assert_eq!(judged(9, &[Live]), (1, 1));
}

#[test]
fn losses_count_against_all_owners_of_a_converged_addition() {
    let required = |has_converged, members, lost, latent| {
        let mut moment = Moment {
            losses: vec![Duration::MAX; lost],
            latent_losses: vec![Duration::MAX; latent],
            fewest_domains_with_lost: members,
            ..moment()
        };
        moment.due[0].1[0].has_converged = has_converged;
        audit(2, Spread::Node, &moment, &[]).short[0].required
    };
    assert_eq!(required(true, 5, 0, 0), 2);
    assert_eq!(required(true, 3, 1, 0), 2);
    assert_eq!(required(true, 2, 1, 0), 1);
    assert_eq!(required(true, 5, 2, 0), 1);
    assert_eq!(required(true, 5, 1, 1), 1);
    assert_eq!(required(true, 5, 1, 2), 1);
    assert_eq!(required(false, 5, 0, 2), 1);
    assert_eq!(required(false, 5, 1, 1), 1);
}

#[test]
fn small_cluster_needs_only_as_many_copies_as_it_had_members() {
    let moment = Moment { fewest_domains: 2, ..moment() };
    assert_eq!(audit(3, Spread::Node, &moment, &[Live, Live]).short_count, 0);
    assert_eq!(audit(3, Spread::Node, &moment, &[Live]).short_count, 1);
}

#[test]
fn a_fifth_of_the_checks_must_need_w_copies() {
    let mut judge = Judge::new(3, None, Spread::Node);
    assert!(judge.audit.not_judged().is_some());
    let stores = stores(&[Live, Live], Spread::Node);
    judge.check(&moment(), &stores);
    let excused = Moment { losses: vec![Duration::MAX], ..moment() };
    for _ in 0..5 {
        assert_eq!(judge.audit.not_judged(), None);
        judge.check(&excused, &stores);
    }
    assert!(judge.audit.not_judged().is_some_and(|why| why.contains("16 %")));
    assert_eq!((judge.audit.full_snapshot_count, judge.audit.snapshot_count), (1, 6));

    judge.check(&excused, &[]);
    assert_eq!(judge.audit.not_judged(), None, "a shortfall is a judgement");
}

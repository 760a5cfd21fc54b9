//! Nodes that join, leave, are replaced and removed; changes that are interrupted, withdrawn and
//! resumed.

use std::{
    collections::BTreeSet,
    sync::atomic::{AtomicU64, Ordering},
};

use cartwheel_protocol::{
    Report,
    id::NodeId,
    membership::{Decree, Disposition, Evidence, Staged, StagedChange, Status, outcome},
    reap_page::Reaped,
    ring::{Command, Member, PartitionCount},
    view::{View, ViewId},
};
use cartwheel_simulator::scripted::members::{Members, ROUGH, SOUND, bucket, change, with_seeds};

use super::staging::accepting;

const SEEDS: std::ops::Range<u64> = 0..40;
/// A generous timeout, in milliseconds. The gossip period is 100 ms, and a change takes a few
/// periods.
const LONG: u64 = 60_000;

fn cluster(seed: u64, members: u64) -> Members {
    let mut cluster = Members::new(seed, members, bucket(2, 2));
    cluster.set_network(ROUGH);
    cluster
}

fn set<const N: usize>(nodes: [u64; N]) -> BTreeSet<u64> {
    nodes.into()
}

fn withdraw(id: u128, of: u128) -> Staged {
    Staged { id, base: 1, change: StagedChange::Withdraw(of) }
}

#[test]
fn a_joiner_that_knows_one_seed_becomes_a_member() {
    with_seeds(SEEDS, |seed| {
        let mut cluster = cluster(seed, 1 + seed % 4);
        cluster.add_joiner(9, &[1]);
        cluster.wait(LONG, "n9 is a member", |c| c.is_member(9) && c.is_settled())?;
        assert_eq!(cluster.status(1, 9), Some(Status::Up));
        Ok(())
    });
}

#[test]
fn a_flood_of_withdrawals_does_not_evict_the_change_that_is_decided_with_them() {
    with_seeds(0..3, |seed| {
        let mut cluster = cluster(seed, 3);
        cluster.stage(1, change(1, 1, Command::Weight(NodeId(1), 3)));
        for id in 100..300 {
            cluster.stage(1, withdraw(id, 2));
        }
        cluster.wait(LONG, "nothing is staged", Members::is_settled)?;
        let settled = cluster.view(1).expect("a view").change().settled.clone();
        assert!(settled.contains(&1) && settled.contains(&2), "{settled:?}");
        Ok(())
    });
}

#[test]
fn concurrent_joins_both_complete() {
    with_seeds(SEEDS, |seed| {
        let mut cluster = cluster(seed, 3);
        cluster.add_joiner(8, &[1]);
        cluster.add_joiner(9, &[2]);
        cluster.wait(LONG, "n8 and n9 are members", |c| {
            c.is_member(8) && c.is_member(9) && c.is_settled()
        })
    });
}

#[test]
fn a_node_that_leaves_drains_and_is_forgotten() {
    with_seeds(SEEDS, |seed| {
        let mut cluster = cluster(seed, 4);
        cluster.stage(2, change(1, 1, Command::Leave(NodeId(3))));
        cluster.wait(LONG, "n3 is removed", |c| {
            [1, 2, 3, 4].iter().all(|n| c.status(*n, 3) == Some(Status::Removed)) && c.is_settled()
        })?;
        assert_eq!(cluster.members(1), set([1, 2, 4]));
        assert!(!cluster.view(1).expect("a view").lists(NodeId(3)));
        Ok(())
    });
}

#[test]
fn a_node_that_leaves_is_listed_until_it_has_drained() {
    with_seeds(SEEDS, |seed| {
        let mut cluster = cluster(seed, 4);
        cluster.stuck.insert(3);
        cluster.stage(2, change(1, 1, Command::Leave(NodeId(3))));
        let is_out = |c: &Members| c.is_settled() && !c.is_member(3);
        cluster.wait(LONG, "n3 has left", is_out)?;
        cluster.run(5_000)?;
        assert!(cluster.view(1).expect("a view").lists(NodeId(3)), "n3 has not drained");
        assert_eq!(cluster.status(1, 3), Some(Status::Leaving));
        cluster.stage(1, change(2, 1, Command::Forget(NodeId(3))));
        cluster.wait(LONG, "n3 is forgotten", |c| {
            c.status(2, 3) == Some(Status::Removed) && c.is_settled()
        })
    });
}

#[test]
fn empty_node_replaces_a_dead_member_with_the_same_name() {
    with_seeds(SEEDS, |seed| {
        let mut cluster = cluster(seed, 3);
        cluster.crash(2);
        let replacement = Member { id: NodeId(22), weight: 7, ..cluster.member(2) };
        cluster.add_as(replacement, &[1]);
        cluster.wait(LONG, "n22 has replaced n2", |c| c.is_member(22) && c.is_settled())?;
        assert_eq!(cluster.members(1), set([1, 3, 22]));
        assert_eq!(cluster.status(1, 2), Some(Status::Leaving), "n2 may hold hints");
        let successor = cluster.view(1).and_then(|view| view.member(NodeId(22)));
        assert_eq!(successor.map(|member| member.weight), Some(cluster.member(2).weight));
        Ok(())
    });
}

/// Creates three members and a joining node, n22, that has the same name as n2.
fn with_duplicate_name(seed: u64) -> Members {
    let mut cluster = cluster(seed, 3);
    cluster.set_network(SOUND);
    let replacement = Member { id: NodeId(22), ..cluster.member(2) };
    cluster.add_as(replacement, &[1]);
    cluster
}

#[test]
fn duplicate_name_does_not_evict_a_live_member() {
    with_seeds(0..10, |seed| {
        let mut cluster = with_duplicate_name(seed);
        cluster.run(20_000)?;
        assert_eq!(cluster.members(1), set([1, 2, 3]));
        assert_eq!(cluster.status(1, 22), Some(Status::Joining), "it is shown as waiting");
        Ok(())
    });
}

/// Every node can reach n2 except n22, which would replace it.
#[test]
fn live_member_is_not_evicted_by_a_joiner_that_cannot_reach_it() {
    with_seeds(0..10, |seed| {
        let mut cluster = with_duplicate_name(seed);
        cluster.wait(LONG, "n22 has a view", |c| c.view(22).is_some())?;
        for _ in 0..200 {
            // Messages from n2 still arrive and clear the suspicion, so inject it repeatedly.
            cluster.notice(22, Evidence::Closed(NodeId(2)));
            assert!(cluster.membership(22).suspected().contains(&NodeId(2)), "n22 cannot reach it");
            cluster.run(100)?;
        }
        assert_eq!(cluster.members(1), set([1, 2, 3]));
        Ok(())
    });
}

/// An isolated joiner suspects all nodes, and stages the replacement of the member with its name.
/// After the partition heals, that change must wait for as long as the member is alive.
#[test]
fn member_suspected_only_by_an_isolated_joiner_is_not_evicted() {
    with_seeds(0..10, |seed| {
        let mut cluster = with_duplicate_name(seed);
        cluster.wait(LONG, "n22 has a view", |c| c.view(22).is_some())?;
        cluster.cut(&[22]);
        let has_staged = |c: &Members, node: u64| {
            let is_replacement = |staged: &&Staged| {
                matches!(
                    &staged.change,
                    StagedChange::Change { command: Command::Replace { .. }, .. }
                )
            };
            c.membership(node).staged().any(|staged| is_replacement(&staged))
        };
        cluster.wait(LONG, "n22 stages the replacement of n2", |c| has_staged(c, 22))?;
        cluster.heal();
        cluster.wait(LONG, "the staged change reaches n1", |c| has_staged(c, 1))?;
        cluster.run(30_000)?;
        assert_eq!(cluster.members(1), set([1, 2, 3]));
        cluster.crash(2);
        cluster.wait(LONG, "n22 has replaced the crashed n2", |c| c.is_member(22))
    });
}

/// Creates three live members, which know that the crashed n22 has staged the replacement of n2.
fn with_vanished_successor(seed: u64) -> Result<Members, String> {
    let mut cluster = with_duplicate_name(seed);
    cluster.wait(LONG, "n22 has a view", |c| c.view(22).is_some())?;
    cluster.cut(&[22]);
    cluster.wait(LONG, "n22 stages the change", |c| c.membership(22).staged().count() == 1)?;
    cluster.heal();
    cluster
        .wait(LONG, "all know it", |c| (1..=3).all(|n| c.membership(n).staged().count() == 1))?;
    cluster.crash(22);
    cluster.run(1_000)?;
    Ok(cluster)
}

fn waits_for_successor(cluster: &Members) -> bool {
    let dispositions = cluster.membership(1).dispositions();
    matches!(dispositions[..], [(_, Disposition::SuccessorDown(NodeId(22)))])
}

/// After its restart, a member has never been connected to the successor.
#[test]
fn vanished_successor_evicts_nobody_in_a_rolling_restart() {
    with_seeds(0..10, |seed| {
        let mut cluster = with_vanished_successor(seed)?;
        let before = cluster.view_id(1);
        for node in [1, 3, 2] {
            cluster.crash(node);
            cluster.run(3_000)?;
            cluster.start(node);
            cluster.run(3_000)?;
        }
        assert_eq!(cluster.view_id(1), before);
        assert!(waits_for_successor(&cluster));

        cluster.crash(2);
        cluster.start(22);
        cluster.wait(LONG, "n22 has returned and replaced n2", |c| c.is_member(22))
    });
}

#[test]
fn vanished_successor_does_not_amend_a_change() {
    with_seeds(0..10, |seed| {
        let mut cluster = with_vanished_successor(seed)?;
        cluster.stuck.insert(9);
        cluster.add_joiner(9, &[1]);
        cluster.wait(LONG, "n9 is joining", |c| c.view(1).is_some_and(|v| v.next().is_some()))?;
        let before = cluster.view_id(1);
        cluster.crash(2);
        cluster.run(5_000)?;
        assert_eq!(cluster.view_id(1), before);
        Ok(())
    });
}

#[test]
fn replacement_whose_successor_vanishes_midway_is_reported_and_can_be_withdrawn() {
    with_seeds(0..10, |seed| {
        let mut cluster = with_duplicate_name(seed);
        cluster.stuck.insert(22);
        cluster.crash(2);
        cluster.wait(LONG, "it has begun", |c| c.view(1).is_some_and(|v| v.next().is_some()))?;
        cluster.crash(22);
        cluster.start(2);
        cluster.wait(LONG, "it is reported", waits_for_successor)?;

        let id = cluster.membership(1).dispositions()[0].0.id;
        cluster.stage(1, Staged { id: 3, base: 1, change: StagedChange::Withdraw(id) });
        cluster.wait(LONG, "it is withdrawn", Members::is_settled)?;
        assert_eq!(cluster.members(1), set([1, 2, 3]));
        Ok(())
    });
}

/// With Ws = 1 every owner may hold the only strict copy, so one dead owner blocks the change.
#[test]
fn a_dead_owner_blocks_its_removal_until_the_loss_is_accepted() {
    with_seeds(SEEDS, |seed| {
        let mut cluster = Members::new(seed, 3, bucket(3, 1));
        cluster.set_network(ROUGH);
        cluster.crash(2);
        // Let n2's in-flight messages arrive, since they would clear the suspicion.
        cluster.run(2_000)?;
        cluster.wait(LONG, "n2 is suspected", |c| {
            [1, 3].iter().all(|n| c.membership(*n).suspected().contains(&NodeId(2)))
        })?;
        let remove = change(1, 1, Command::Remove(NodeId(2)));
        cluster.stage(1, remove.clone());
        cluster.run(10_000)?;
        assert_eq!(cluster.members(1), set([1, 2, 3]), "the removal waits");
        let preview = cluster.membership(1).preview(&[remove]).expect("the node has a view");
        assert_eq!(preview.below_quorum, [PartitionCount { n: 3, partitions: 4 }]);
        assert!(
            preview.dispositions[0].1.to_string().starts_with("blocked"),
            "{}",
            preview.dispositions[0].1
        );
        cluster.stage(3, accepting(2, Command::Remove(NodeId(2))));
        cluster.wait(LONG, "n2 is removed", |c| c.is_settled() && !c.members(1).contains(&2))
    });
}

/// A node that crashes while leaving is still an owner in the old layout. With Rs = 1, the change
/// cannot finish until that node adopts the joint view or is declared lost.
#[test]
fn node_that_crashes_while_leaving_can_be_declared_lost() {
    let named = AtomicU64::new(0);
    with_seeds(SEEDS, |seed| {
        let mut cluster = Members::new(seed, 4, bucket(1, 3));
        cluster.stage(1, change(1, 1, Command::Leave(NodeId(2))));
        cluster.wait(LONG, "the change has begun", |c| {
            c.view(1).is_some_and(|view| view.next().is_some())
        })?;
        cluster.crash(2);
        cluster.wait(LONG, "n2 is suspected", |c| {
            [1, 3, 4].iter().all(|n| c.membership(*n).suspected().contains(&NodeId(2)))
        })?;
        cluster.run(10_000)?;
        let Some(view) = cluster.view(3).filter(|view| view.next().is_some()) else {
            // With some seeds, n2 adopted the joint view before it crashed.
            return Ok(());
        };
        assert!(view.layout().member(NodeId(2)).is_some(), "n2 is still an owner");
        named.fetch_add(1, Ordering::Relaxed);
        let lost = accepting(2, Command::Remove(NodeId(2)));
        let preview = cluster.membership(3).preview(std::slice::from_ref(&lost)).expect("a view");
        assert_eq!(preview.dispositions[0].1, Disposition::Next, "it amends the change");
        cluster.stage(3, lost);
        cluster.wait(LONG, "the change is amended and finishes", |c| {
            c.is_settled() && !c.members(1).contains(&2)
        })
    });
    assert!(named.into_inner() > 0, "no seed blocked the change");
}

/// Declaring a node lost does not cancel its replacement, and withdrawing the declaration does not
/// cancel the command that removes the node.
#[test]
fn declaring_a_loss_does_not_alter_the_next_layout() {
    let new = Members::new(0, 4, bucket(1, 3)).member(9);
    let replace = change(1, 1, Command::Replace { old: NodeId(2), new });
    let leave = change(1, 1, Command::Leave(NodeId(2)));
    let loss = accepting(2, Command::Remove(NodeId(2)));
    for first in [replace, leave] {
        let before = Members::new(0, 4, bucket(1, 3));
        let view = before.view(1).expect("a view").clone();
        let joint = |view: &View, commands: &[Staged]| {
            let commands = commands.into();
            let withdrawn = [].into();
            let decree = Decree::Joint { commands, withdrawn, reaped: Reaped::default() };
            outcome(view, &decree).expect("it is a change")
        };
        let changing = joint(&view, std::slice::from_ref(&first));
        let named = joint(&changing, &[first.clone(), loss.clone()]);
        assert_eq!(*named.change().accepted_losses, [NodeId(2)]);
        assert_eq!(named.next(), changing.next(), "the layout is the same: {first}");
        let without = joint(&named, std::slice::from_ref(&first));
        assert!(without.change().accepted_losses.is_empty(), "the loss is withdrawn: {first}");
        assert_eq!(without.next(), changing.next(), "the layout is unchanged: {first}");
    }
}

/// A loss declaration has no effect if it is withdrawn before a decree applies it.
#[test]
fn withdrawn_loss_declaration_is_not_applied() {
    with_seeds(0..10, |seed| {
        let mut cluster = Members::new(seed, 4, bucket(1, 3));
        cluster.stage(1, change(1, 1, Command::Leave(NodeId(2))));
        cluster.wait(LONG, "the change has begun", |c| {
            c.view(1).is_some_and(|view| view.next().is_some())
        })?;
        cluster.crash(2);
        cluster.stage(1, accepting(2, Command::Remove(NodeId(2))));
        cluster.stage(1, withdraw(3, 2));
        cluster.run(10_000)?;
        let view = cluster.view(1).expect("a view");
        assert!(view.change().accepted_losses.is_empty(), "{:?}", view.change());
        Ok(())
    });
}

#[test]
fn a_dead_owner_that_comes_back_unblocks_its_removal() {
    with_seeds(SEEDS, |seed| {
        let mut cluster = Members::new(seed, 4, bucket(3, 1));
        cluster.crash(2);
        cluster.stage(1, change(1, 1, Command::Remove(NodeId(2))));
        cluster.run(3_000)?;
        cluster.start(2);
        cluster.wait(LONG, "n2 has drained and is forgotten", |c| {
            c.is_settled() && c.status(1, 2) == Some(Status::Removed)
        })
    });
}

#[test]
fn changes_from_both_sides_of_a_partition_apply_after_healing() {
    with_seeds(SEEDS, |seed| {
        let mut cluster = cluster(seed, 5);
        cluster.cut(&[4, 5]);
        cluster.stage(1, change(1, 1, Command::Weight(NodeId(1), 3)));
        cluster.stage(4, change(2, 1, Command::Weight(NodeId(4), 5)));
        cluster.stage(5, change(3, 1, Command::Weight(NodeId(5), 7)));
        let begun = |view: ViewId| (view.layout, view.decree) > (1, 0);
        cluster.wait(LONG, "the majority decides", |c| c.view_id(1).is_some_and(begun))?;
        assert_eq!(cluster.view_id(4), Some(ViewId::of_layout(1)), "the minority waits");
        cluster.heal();
        cluster.wait(LONG, "all changes are applied", |c| {
            let layout = c.view(1).expect("a view").layout();
            let weight = |id| layout.member(NodeId(id)).expect("a member").weight;
            c.is_settled() && [weight(1), weight(4), weight(5)] == [3, 5, 7]
        })
    });
}

#[test]
fn interrupted_change_resumes_after_a_full_restart() {
    with_seeds(SEEDS, |seed| {
        let mut cluster = cluster(seed, 3);
        cluster.add_joiner(9, &[1]);
        cluster.wait(LONG, "the change has begun", |c| {
            c.view(2).is_some_and(|view| view.next().is_some())
        })?;
        [1, 2, 3, 9].into_iter().for_each(|node| cluster.crash(node));
        [1, 2, 3, 9].into_iter().for_each(|node| cluster.start(node));
        cluster.wait(LONG, "n9 is a member", |c| c.is_member(9) && c.is_settled())
    });
}

#[test]
fn join_of_a_crashed_node_can_be_withdrawn() {
    let withdrawn = AtomicU64::new(0);
    with_seeds(SEEDS, |seed| {
        let mut cluster = cluster(seed, 3);
        cluster.add_joiner(9, &[1]);
        cluster.wait(LONG, "the change has begun", |c| {
            c.view(1).is_some_and(|view| view.next().is_some())
        })?;
        cluster.crash(9);
        cluster.run(2_000)?;
        let commands = cluster.view(1).expect("a view").change().commands.clone();
        // With some seeds, n9 finished joining before it crashed.
        let Some(join) = commands.first() else { return Ok(()) };
        withdrawn.fetch_add(1, Ordering::Relaxed);
        cluster.stage(2, withdraw(7, join.id));
        cluster.wait(LONG, "the change is amended", |c| c.is_settled())?;
        assert_eq!(cluster.members(1), set([1, 2, 3]));
        let lists = cluster.view(1).expect("a view").lists(NodeId(9));
        assert!(lists, "n9 may store data that it received while joining");
        cluster.start(9);
        cluster.wait(LONG, "n9 has drained", |c| {
            c.is_settled() && c.status(1, 9) == Some(Status::Removed)
        })
    });
    assert!(withdrawn.into_inner() > 0, "no seed had a join to withdraw");
}

#[test]
fn removing_a_dead_node_amends_the_change_that_it_blocks() {
    with_seeds(SEEDS, |seed| {
        let mut cluster = cluster(seed, 4);
        cluster.stuck.insert(2);
        cluster.stuck.insert(4);
        cluster.stage(1, change(1, 1, Command::Leave(NodeId(3))));
        cluster.wait(LONG, "the change has begun", |c| {
            c.view(1).is_some_and(|view| view.next().is_some())
        })?;
        cluster.run(3_000)?;
        cluster.crash(2);
        cluster.stuck.remove(&4);
        cluster.crash(4);
        cluster.start(4);
        cluster.stage(1, change(2, 1, Command::Remove(NodeId(2))));
        cluster.wait(LONG, "n2 and n3 are out", |c| c.is_settled() && c.members(1) == set([1, 4]))
    });
}

#[test]
fn returning_removed_node_adopts_the_newest_view_and_drains() {
    with_seeds(SEEDS, |seed| {
        let mut cluster = cluster(seed, 4);
        cluster.crash(4);
        cluster.stage(1, change(1, 1, Command::Remove(NodeId(4))));
        cluster.wait(LONG, "n4 is removed", |c| c.is_settled() && !c.members(1).contains(&4))?;
        cluster.stage(2, change(2, 2, Command::Weight(NodeId(1), 7)));
        cluster.wait(LONG, "the cluster reaches layout 3", |c| {
            c.is_settled() && c.view_id(1).is_some_and(|view| view.layout == 3)
        })?;
        cluster.start(4);
        cluster.wait(LONG, "n4 has drained and knows it", |c| {
            c.status(4, 4) == Some(Status::Removed) && c.is_settled()
        })?;
        assert!(!cluster.view(4).expect("a view").is_member(NodeId(4)));
        Ok(())
    });
}

#[test]
fn forgotten_node_does_not_rejoin_after_a_restart() {
    with_seeds(0..10, |seed| {
        let mut cluster = cluster(seed, 3);
        cluster.add_joiner(9, &[1]);
        cluster.wait(LONG, "n9 is a member", |c| c.is_member(9) && c.is_settled())?;
        cluster.stage(1, change(1, 2, Command::Leave(NodeId(9))));
        let is_gone = |c: &Members| c.is_settled() && c.status(9, 9) == Some(Status::Removed);
        cluster.wait(LONG, "n9 is removed", is_gone)?;
        [1, 2, 3, 9].into_iter().for_each(|node| cluster.crash(node));
        [1, 2, 3, 9].into_iter().for_each(|node| cluster.start(node));
        cluster.run(5_000)?;
        assert_eq!(cluster.members(1), set([1, 2, 3]));
        assert_eq!(cluster.status(9, 9), Some(Status::Removed));
        Ok(())
    });
}

#[test]
fn change_withdrawn_before_its_decree_is_never_applied() {
    with_seeds(SEEDS, |seed| {
        let mut cluster = cluster(seed, 3);
        cluster.cut(&[1]);
        cluster.stage(1, change(1, 1, Command::Leave(NodeId(2))));
        cluster.stage(1, withdraw(2, 1));
        cluster.run(2_000)?;
        cluster.heal();
        cluster.wait(LONG, "both are settled", |c| c.is_settled())?;
        assert_eq!(cluster.members(3), set([1, 2, 3]));
        Ok(())
    });
}

/// Returns whether the cluster forgets n2 after n9 replaces it, with the same name and at
/// `address`. If `moves`, n9 then changes its address; if `has_compared`, it completes
/// anti-entropy.
fn is_forgotten(address: &str, moves: bool, has_compared: bool) -> Result<bool, String> {
    let mut cluster = Members::new(3, 4, bucket(2, 2));
    cluster.crash(2);
    let new = Member { id: NodeId(9), address: address.into(), ..cluster.member(2) };
    cluster.add_as(new, &[1]);
    cluster.wait(60_000, "n9 has replaced n2", |cluster| cluster.is_member(9))?;
    cluster.run(20_000)?;
    if moves {
        let base = cluster.view(9).expect("it is a member").layout().number();
        cluster.stage(9, change(7, base, Command::Address(NodeId(9), "moved:1".into())));
        cluster.run(20_000)?;
    }
    if has_compared {
        let view = cluster.view_id(9).expect("it is a member");
        let report = Report::ComparedAll(view);
        cluster.report(9, report);
    }
    cluster.run(20_000)?;
    Ok(!cluster.view(1).expect("a view").lists(NodeId(2)))
}

#[test]
fn replaced_node_is_forgotten_after_anti_entropy_completes() -> Result<(), String> {
    assert!(is_forgotten("host2:7400", false, true)?);
    assert!(is_forgotten("host2:7400", true, true)?, "also after n9 changes its address");
    assert!(!is_forgotten("host2:7400", false, false)?, "an owner may still lack n2's data");
    assert!(!is_forgotten("elsewhere:1", false, true)?, "n2 may return with its disk");
    Ok(())
}

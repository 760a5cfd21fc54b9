//! The progress of a staged change, derived from one node's view of the cluster.
//!
//! A change is *settled* once a decree has dealt with it: it was applied, withdrawn, or dropped by
//! an amendment. Only the resulting layout shows which.

use std::fmt;

use cartwheel_protocol::{
    bucket::{Bucket, BucketName, RestoreId},
    id::NodeId,
    ring::{Command, StagedChange},
};

use crate::members::{Members, NewChange};

/// The progress of a staged layout change.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Progress {
    /// The node does not know the change: gossip has not delivered it yet, or it needed no action.
    Unknown,
    /// The change is staged and waiting, for the given reason.
    Staged(String),
    /// The cluster is moving to the layout that applies the change.
    UnderWay {
        /// The version of that layout.
        next: u64,
        /// The number of nodes that have fetched their new partitions.
        caught_up: usize,
        /// The number of nodes that must do so.
        must: usize,
    },
    /// The change is decided, but whether it was applied is not known until the next layout takes
    /// effect.
    Settled {
        /// The version of the next layout.
        next: u64,
    },
    /// The new layout is in effect, and the leaving node is handing off its records.
    Draining,
    /// The change has been applied.
    Done {
        /// The version of the current layout.
        layout: u64,
    },
    /// The change was withdrawn, dropped, or undone by a later change.
    GivenUp {
        /// The version of the current layout.
        layout: u64,
    },
}

impl Members {
    /// Returns the progress of `change`. A leave is done only when the node has drained.
    pub fn progress(&self, change: &NewChange) -> Progress {
        let id = change.id;
        let Some(view) = &self.view else { return Progress::Unknown };
        if let (Some(next), true) = (view.next, view.in_progress.contains(&id)) {
            return self.progress_towards(next);
        }

        let drains =
            matches!(change.change.command(), Some(Command::Leave(node)) if self.drains(node.0));
        let withdrawn = withdraws(&change.change);
        // Changes in progress are among the settled ones, and can be withdrawn.
        let is_late = withdrawn.is_some_and(|target| {
            view.settled.contains(&target) && !view.in_progress.contains(&target)
        });
        if view.settled.contains(&id) || is_late {
            if let Some(next) = view.next.filter(|_| withdrawn.is_none()) {
                return Progress::Settled { next };
            }
            return match (drains, self.fulfils(change)) {
                (true, _) => Progress::Draining,
                (false, true) => Progress::Done { layout: view.layout },
                (false, false) => Progress::GivenUp { layout: view.layout },
            };
        }

        match self.staged.iter().find(|change| change.id == id) {
            Some(change) => Progress::Staged(change.why.clone()),
            None => Progress::Unknown,
        }
    }

    /// Returns the progress of the layout change that is under way, to the layout `next`.
    pub fn progress_towards(&self, next: u64) -> Progress {
        let must = self.rows.iter().filter(|row| row.must_catch_up);
        let caught_up = must.clone().filter(|row| row.has_caught_up).count();
        Progress::UnderWay { next, caught_up, must: must.count() }
    }

    /// Returns whether the layout reflects `change`. Except for withdrawals, this is `false` during
    /// any layout change. A node that joined and has since left counts as joined.
    pub fn fulfils(&self, change: &NewChange) -> bool {
        let Some(view) = self.view.as_ref() else { return false };
        // The decree that withdraws a change settles both; that also holds while the cluster
        // changes.
        let Some(command) = change.change.command() else {
            return view.settled.contains(&change.id);
        };
        if view.next.is_some() {
            return false;
        }
        let is_gone = |node: &NodeId| !self.lists(node.0);
        let member = |node: &NodeId| self.row(node.0).filter(|_| self.lists(node.0));
        let bucket = |name: &BucketName| view.buckets.iter().find(|bucket| bucket.name == *name);
        match command {
            Command::Upgrade(version) => view.wire_version >= *version,
            Command::Join(member) => self.has_listed(member.id.0),
            Command::Remove(node) => is_gone(node),
            Command::Leave(node) | Command::Forget(node) => is_gone(node) && !self.drains(node.0),
            Command::Replace { old, new } => self.has_listed(new.id.0) && is_gone(old),
            Command::Weight(node, weight) => {
                member(node).is_some_and(|row| row.weight == Some(*weight))
            }
            Command::Zone(node, zone) => {
                member(node).is_some_and(|row| row.zone.as_deref() == Some(&*zone.0))
            }
            Command::Address(node, address) => {
                member(node).is_some_and(|row| row.address == **address)
            }
            Command::BucketCreate(new) => bucket(&new.name)
                .is_some_and(|is| *is == Bucket { restore: is.restore, ..new.clone() }),
            Command::BucketSet { name, r, w } => {
                bucket(name).is_some_and(|bucket| (bucket.r, bucket.w) == (*r, *w))
            }
            Command::BucketExpiry { name, after_s } => {
                bucket(name).is_some_and(|bucket| bucket.expire_after_s == *after_s)
            }
            Command::BucketSpread { name, spread } => {
                bucket(name).is_some_and(|bucket| bucket.spread == *spread)
            }
            Command::BucketRestore { name, restore: Some(RestoreId::NEVER) } => {
                bucket(name).is_none()
            }
            Command::BucketRestore { name, restore } => {
                bucket(name).is_some_and(|bucket| bucket.is_closed() == restore.is_some())
            }
        }
    }

    /// Whether the node is a member or was one.
    fn has_listed(&self, node: u64) -> bool {
        let has_gone = |status: &str| ["leaving", "removed"].contains(&status);
        let was_there = self.row(node).is_some_and(|row| has_gone(&row.status));
        self.lists(node) || self.drains(node) || was_there
    }
}

/// The id of the change that this one withdraws.
fn withdraws(change: &StagedChange) -> Option<u128> {
    if let StagedChange::Withdraw(target) = change { Some(*target) } else { None }
}

impl fmt::Display for Progress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unknown => f.write_str("unknown to this node"),
            Self::Staged(why) => write!(f, "staged: {why}"),
            Self::UnderWay { next, must: 0, .. } => write!(f, "changing to layout {next}"),
            Self::UnderWay { next, caught_up, must } => {
                write!(f, "changing to layout {next}: {caught_up} of {must} nodes have caught up")
            }
            Self::Settled { next } => {
                write!(f, "decided; waiting for layout {next}")
            }
            Self::Draining => {
                f.write_str("the new layout is active, and the node is handing off its data")
            }
            Self::Done { layout } => write!(f, "done: layout {layout}"),
            Self::GivenUp { layout } => write!(
                f,
                "not applied in layout {layout}: the change was withdrawn, amended or undone by a \
                 later one"
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use cartwheel_protocol::{
        bucket::{Kind, Spread},
        id::Zone,
        ring::Member,
    };

    use super::*;
    use crate::members::{MemberStatus, StagedSeen, ViewSeen};

    fn change(command: Command) -> NewChange {
        NewChange { id: 5, ..NewChange::of(command) }
    }

    /// Layout 3 of n1 with weight 2, in zone a.
    fn members() -> Members {
        let view = ViewSeen { id: "v3".into(), layout: 3, ..ViewSeen::default() };
        let row = MemberStatus {
            node: 1,
            zone: Some("a".into()),
            weight: Some(2),
            status: "up".into(),
            ..MemberStatus::default()
        };
        Members { view: Some(view), rows: vec![row], ..Members::default() }
    }

    fn view(members: &mut Members) -> &mut ViewSeen {
        members.view.as_mut().expect("a view")
    }

    #[test]
    fn a_change_is_staged_then_in_progress_then_drained_then_done() {
        let mut members = members();
        let mut leaver = members.rows[0].clone();
        leaver.node = 7;
        members.rows.push(leaver);
        let leaves = change(Command::Leave(NodeId(7)));
        let removes = change(Command::Remove(NodeId(7)));
        let progress = |members: &Members, change| members.progress(change);
        assert_eq!(progress(&members, &leaves), Progress::Unknown);
        let why = String::from("is carried out next");
        members.staged.push(StagedSeen { id: 5, why: why.clone(), ..Default::default() });
        assert_eq!(progress(&members, &leaves), Progress::Staged(why));
        let seen = view(&mut members);
        (seen.next, seen.in_progress, seen.settled) = (Some(4), vec![5], vec![5]);
        members.rows[0].must_catch_up = true;
        let in_progress = Progress::UnderWay { next: 4, caught_up: 0, must: 1 };
        assert_eq!(progress(&members, &leaves), in_progress);
        let seen = view(&mut members);
        (seen.next, seen.in_progress, seen.draining) = (None, vec![], vec![7]);
        assert_eq!(progress(&members, &leaves), Progress::Draining);
        assert_eq!(progress(&members, &removes), Progress::Done { layout: 3 }, "it is dead");
        view(&mut members).draining.clear();
        members.rows.pop();
        assert_eq!(progress(&members, &leaves), Progress::Done { layout: 3 });
    }

    #[test]
    fn a_settled_change_is_done_only_where_the_layout_shows_it() {
        let member = |node| Member {
            id: NodeId(node),
            name: "n".into(),
            address: "127.0.0.1:1".into(),
            zone: Zone("a".into()),
            weight: 1,
        };
        let name = || BucketName::new("orders").expect("a valid name");
        let bucket = Bucket { r: 1, w: 3, ..Bucket::new(name(), Kind::Cart, 3) };
        let set = |w| Command::BucketSet { name: name(), r: 1, w };
        let other = Bucket { n: 2, ..bucket.clone() };
        let cases = [
            (Command::Join(member(1)), true),
            (Command::Join(member(9)), false),
            (Command::Leave(NodeId(9)), true),
            (Command::Leave(NodeId(1)), false),
            (Command::Remove(NodeId(1)), false),
            (Command::Replace { old: NodeId(9), new: member(1) }, true),
            (Command::Replace { old: NodeId(1), new: member(9) }, false),
            (Command::Replace { old: NodeId(8), new: member(9) }, false),
            (Command::Forget(NodeId(9)), true),
            (Command::Weight(NodeId(1), 2), true),
            (Command::Weight(NodeId(1), 3), false),
            (Command::Weight(NodeId(9), 2), false),
            (Command::Zone(NodeId(1), Zone("a".into())), true),
            (Command::Zone(NodeId(1), Zone("b".into())), false),
            (Command::BucketCreate(bucket.clone()), true),
            (Command::BucketCreate(Bucket { w: 2, ..bucket.clone() }), false),
            (Command::BucketCreate(other), false),
            (Command::BucketSpread { name: name(), spread: Spread::Node }, true),
            (Command::BucketSpread { name: name(), spread: Spread::Zone }, false),
            (set(3), true),
            (set(2), false),
            (Command::BucketRestore { name: name(), restore: None }, true),
            (Command::BucketRestore { name: name(), restore: RestoreId::new(7) }, false),
            (Command::BucketRestore { name: name(), restore: Some(RestoreId::NEVER) }, false),
            (Command::Upgrade(3), true),
            (Command::Upgrade(4), false),
        ];
        let mut members = members();
        view(&mut members).buckets = vec![bucket];
        view(&mut members).wire_version = 3;
        for (staged, is_shown) in cases {
            let staged = change(staged);
            let progress = |members: &Members| members.progress(&staged);
            view(&mut members).settled = vec![];
            assert_eq!(progress(&members), Progress::Unknown, "{staged:?}");
            assert_eq!(members.fulfils(&staged), is_shown, "{staged:?}");
            view(&mut members).settled = vec![5];
            let done = Progress::Done { layout: 3 };
            let given_up = Progress::GivenUp { layout: 3 };
            assert_eq!(progress(&members), if is_shown { done } else { given_up }, "{staged:?}");
            view(&mut members).next = Some(4);
            assert_eq!(progress(&members), Progress::Settled { next: 4 }, "{staged:?}");
            view(&mut members).next = None;
        }
    }

    #[test]
    fn a_change_is_withdrawn_only_where_it_was_not_carried_out_before() {
        let mut members = members();
        let withdrawn = NewChange { id: 5, ..NewChange::new(StagedChange::Withdraw(6)) };
        assert_eq!(members.progress(&withdrawn), Progress::Unknown);
        view(&mut members).settled = vec![6];
        let late = Progress::GivenUp { layout: 3 };
        assert_eq!(members.progress(&withdrawn), late, "another decree settled it");
        let seen = view(&mut members);
        (seen.next, seen.in_progress) = (Some(4), vec![8]);
        view(&mut members).settled = vec![6, 5];
        assert_eq!(members.progress(&withdrawn), Progress::Done { layout: 3 });
    }
}

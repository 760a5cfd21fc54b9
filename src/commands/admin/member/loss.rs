//! Losses: the data or durability that a layout change gives up, and the flags that confirm it.

use std::{fmt, time::Duration};

use cartwheel_args::counted;
use cartwheel_client::members::{ChangePreview, Disposition, LoadChange, Members};
use cartwheel_protocol::{
    bucket::{Bucket, Kind, RestoreId, Spread},
    ring::Command,
};

pub(super) const ACCEPT_LOSS: &str = "--accept-loss";
pub(super) const FORCE: &str = "--force";
pub(super) const REMOVE_IDLE_KEYS: &str = "--remove-idle-keys";
pub(super) const WITH_ALL_KEYS: &str = "--with-all-keys";

/// Data or durability that a change gives up.
#[derive(Debug, serde::Serialize)]
pub(super) struct Loss {
    /// What is lost, as a sentence.
    pub(super) what: String,
    /// The flag without which the change is refused.
    pub(super) flag: &'static str,
}

impl Loss {
    /// Returns the loss of creating `bucket`, if it would acknowledge additions on a single disk.
    pub(super) fn of_new_bucket(bucket: &Bucket) -> Option<Self> {
        let name = &bucket.name;
        let what = format!("bucket {name}: W is 1, so an addition can be lost with 1 disk");
        (bucket.kind == Kind::Cart && bucket.w == 1).then_some(Self { what, flag: ACCEPT_LOSS })
    }

    /// Returns the loss of applying `command` to `bucket`, if there is one.
    pub(super) fn of_bucket(bucket: &Bucket, command: &Command) -> Option<Self> {
        let (what, flag) = if let Command::BucketSet { w, .. } = *command
            && w < bucket.w
        {
            let before = bucket.w;
            let copies = counted(w, &bucket.spread.to_string());
            let what =
                format!("W falls from {before} to {w}, so a write can be lost with {copies}");
            (what, ACCEPT_LOSS)
        } else if let Command::BucketSpread { spread: Spread::Node, .. } = command
            && bucket.spread == Spread::Zone
        {
            let what = "W will count nodes, so a write can be lost with 1 zone";
            (what.to_owned(), ACCEPT_LOSS)
        } else if let Command::BucketExpiry { after_s: Some(after_s), .. } = *command
            && bucket.expire_after_s.is_none_or(|before_s| after_s < before_s)
        {
            let period = in_words(Duration::from_secs(after_s.get().into()));
            (format!("keys idle for {period} will be removed at once"), REMOVE_IDLE_KEYS)
        } else if let Command::BucketRestore { restore: Some(RestoreId::NEVER), .. } = command {
            ("all keys will be deleted permanently".to_owned(), WITH_ALL_KEYS)
        } else {
            return None;
        };
        Some(Self { what: format!("bucket {}: {what}", bucket.name), flag })
    }

    /// Returns the loss of `command` if it forgets a draining node.
    pub(super) fn of_forget(members: &Members, command: &Command) -> Option<Self> {
        let Command::Forget(node) = command else { return None };
        let what = format!("writes that only {} has will be lost", members.name_of(node.0));
        Some(Self { what, flag: ACCEPT_LOSS })
    }

    /// Returns the replicas and zones that `commands` give up, according to their `plan`.
    pub(super) fn of_plan(commands: &[&Command], plan: &ChangePreview) -> Vec<Self> {
        // The plan also has the effects of changes that were staged earlier.
        let shrinks = removes_member(commands);
        let rezones = commands.iter().any(|command| matches!(command, Command::Zone(..)));
        let skips_handoff = commands
            .iter()
            .any(|command| matches!(command, Command::Remove(_) | Command::Replace { .. }));
        let mut losses = Vec::new();
        if shrinks && plan.changes.iter().any(|change| change.disposition == Disposition::Later) {
            let what =
                "more changes are staged than a plan covers, so fewer than N members may remain";
            losses.push(Self { what: what.to_owned(), flag: FORCE });
        }
        for size in &plan.sizes {
            let mut add = |what: String, flag| {
                losses.push(Self { what: format!("buckets with N = {}: {what}", size.n), flag });
            };
            let replicas = |of: fn(&LoadChange) -> u32| {
                size.loads.iter().map(of).sum::<u32>() / plan.partitions
            };
            let remaining = replicas(|load| load.after);
            if shrinks && remaining < replicas(|load| load.before) {
                let remaining = counted(remaining, "replica");
                add(format!("each key will have only {remaining}"), FORCE);
            }
            if let Some(zones) = size.zones_short.iter().map(|(_, zones)| *zones).min()
                && (shrinks || rezones)
            {
                let zones = counted(zones, "zone");
                add(format!("the replicas of a key will span only {zones}"), ACCEPT_LOSS);
            }
            if skips_handoff && size.below_quorum > 0 {
                let partitions = counted(size.below_quorum, "partition");
                let what =
                    format!("in {partitions}, writes that only dead nodes have will be lost");
                add(what, ACCEPT_LOSS);
            }
        }
        losses
    }
}

impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} (needs {})", self.what, self.flag)
    }
}

/// Describes the losses whose flags are not among `given`, if there are any.
pub(super) fn unconfirmed(losses: &[Loss], given: &[&str]) -> Option<String> {
    let missing = losses.iter().filter(|loss| !given.contains(&loss.flag));
    let missing: Vec<String> = missing.map(Loss::to_string).collect();
    (!missing.is_empty()).then(|| missing.join("; "))
}

/// Returns whether `commands` take a member out, which may leave fewer than a bucket's N.
pub(super) fn removes_member(commands: &[&Command]) -> bool {
    commands.iter().any(|command| matches!(command, Command::Leave(_) | Command::Remove(_)))
}

/// Spells out the unit of a period, because `6m` can be misread as six months.
fn in_words(period: Duration) -> String {
    let seconds = period.as_secs();
    let units = [("day", 86_400), ("hour", 3_600), ("minute", 60)];
    let whole = units.into_iter().find(|(_, length)| seconds.is_multiple_of(*length));
    match whole {
        Some((unit, length)) => counted(seconds / length, unit),
        // Months and years are not whole minutes.
        None if seconds >= 86_400 => format!("over {}", counted(seconds / 86_400, "day")),
        None => counted(seconds, "second"),
    }
}

#[cfg(test)]
mod tests {
    use std::num::NonZeroU32;

    use cartwheel_client::members::{SizeChange, StagedSeen};
    use cartwheel_protocol::id::NodeId;

    use super::*;

    #[test]
    fn only_weaker_bucket_settings_are_losses() {
        let never = Bucket::built_in().remove(0);
        let hourly = Bucket { expire_after_s: NonZeroU32::new(3_600), ..never.clone() };
        let zoned = Bucket { spread: Spread::Zone, ..never.clone() };
        let name = || never.name.clone();
        let expiry =
            |after_s| Command::BucketExpiry { name: name(), after_s: NonZeroU32::new(after_s) };
        let quorums = |r, w| Command::BucketSet { name: name(), r, w };
        let spread = |spread| Command::BucketSpread { name: name(), spread };
        for (bucket, command, expected) in [
            (&never, expiry(86_400), Some("idle for 1 day will")),
            (&never, expiry(15_780_096), Some("idle for over 182 days will")),
            (&hourly, expiry(90), Some("idle for 90 seconds will")),
            (&hourly, expiry(3_600), None),
            (&hourly, expiry(7_200), None),
            (&hourly, expiry(0), None),
            (&never, quorums(2, 1), Some("lost with 1 node (needs --accept-loss)")),
            (&zoned, quorums(2, 1), Some("lost with 1 zone")),
            (&never, quorums(1, 2), None),
            (&never, quorums(2, 3), None),
            (&zoned, spread(Spread::Node), Some("W will count nodes")),
            (&never, spread(Spread::Node), None),
            (&never, spread(Spread::Zone), None),
        ] {
            let loss = Loss::of_bucket(bucket, &command).map(|loss| loss.to_string());
            match (&loss, expected) {
                (Some(loss), Some(expected)) => assert!(loss.contains(expected), "{loss}"),
                _ => assert_eq!(loss.as_deref(), expected, "{command}"),
            }
        }
    }

    #[test]
    fn a_leave_that_the_plan_may_omit_needs_force() {
        let deferred = StagedSeen { disposition: Disposition::Later, ..StagedSeen::default() };
        let plan = ChangePreview { changes: vec![deferred], ..ChangePreview::default() };
        let losses = Loss::of_plan(&[&Command::Leave(NodeId(3))], &plan);
        assert!(unconfirmed(&losses, &[]).is_some() && unconfirmed(&losses, &[FORCE]).is_none());
    }

    #[test]
    fn each_loss_in_a_plan_needs_its_own_flag() {
        let load = |after| LoadChange { before: 4, after, ..LoadChange::default() };
        let size = SizeChange {
            n: 3,
            loads: [4, 4, 0].map(load).into(),
            zones_short: vec![(0, 2)],
            below_quorum: 4,
            ..SizeChange::default()
        };
        let plan = ChangePreview { partitions: 4, sizes: vec![size], ..ChangePreview::default() };
        let losses = Loss::of_plan(&[&Command::Remove(NodeId(3))], &plan);
        let said = unconfirmed(&losses, &[FORCE]).expect("two losses remain");
        assert!(said.contains("span only 2 zones") && said.contains("in 4 partitions"), "{said}");
        let said = unconfirmed(&losses, &[ACCEPT_LOSS]).expect("one loss remains");
        assert_eq!(said, "buckets with N = 3: each key will have only 2 replicas (needs --force)");
        assert_eq!(unconfirmed(&losses, &[ACCEPT_LOSS, FORCE]), None);
        assert!(Loss::of_plan(&[&Command::Weight(NodeId(1), 2)], &plan).is_empty());
    }
}

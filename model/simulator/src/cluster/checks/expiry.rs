//! The duties of expiry (rule E1): what a run must have learned before each of its actions, and the
//! timestamps that a node may admit. A key expires early only if a fault meets the breach of one.

use std::{collections::BTreeMap, sync::Arc};

use cartwheel_properties::{Property::OnlyIdleKeysExpire, Violation};
use cartwheel_protocol::{
    expiry::{ExpiryAction, ExpiryInput},
    key::Key,
    membership::ClusterClock,
    object::{Entry, Object},
    request::{Operation, Request, Response},
    view::View,
};

use super::{Checks, MAX_ERROR_MS};

/// Ghost state: the results that one run has been given.
#[derive(Clone, Debug)]
pub(crate) struct RunEvidence {
    view: Arc<View>,
    /// The slowest clock, from the first reading of all members.
    slowest_ms: Option<u64>,
    has_passed_barrier: bool,
    /// The last read of each key, and whether the layout has been found unchanged since.
    reads: BTreeMap<Key, (Object, bool)>,
}

impl RunEvidence {
    pub(crate) fn new(view: Arc<View>) -> Self {
        Self { view, slowest_ms: None, has_passed_barrier: false, reads: BTreeMap::new() }
    }

    /// Records the result of an action.
    pub(crate) fn note(&mut self, action: &ExpiryAction, result: &ExpiryInput) {
        match (action, result) {
            (_, ExpiryInput::Clocks(clocks_ms)) if self.slowest_ms.is_none() => {
                let members = self.view.layout().members().iter();
                // A silent member's `None` is the minimum.
                self.slowest_ms = members.map(|it| clocks_ms.get(&it.id).copied()).min().flatten();
            }
            (_, ExpiryInput::BarrierPassed) => self.has_passed_barrier = true,
            (ExpiryAction::Read(read), ExpiryInput::Response(Response::Found { object, .. })) => {
                self.reads.insert(read.key.clone(), (object.clone(), false));
            }
            (_, ExpiryInput::View(id)) if id.epoch() == self.view.id().epoch() => {
                self.reads.values_mut().for_each(|(_, is_confirmed)| *is_confirmed = true);
            }
            _ => {}
        }
    }

    /// Checks that the results so far permit an action.
    pub(crate) fn check(&self, action: &ExpiryAction) -> Result<(), Violation> {
        let what = match action {
            ExpiryAction::PassBarrier if self.slowest_ms.is_none() => {
                "begins its barrier before it has read every member's clock".to_owned()
            }
            ExpiryAction::Read(read) if !(self.has_passed_barrier && read.strict) => {
                format!("sends `{read}`, which is not a strict read after a barrier")
            }
            ExpiryAction::Remove(_, removal) if let Some(mistake) = self.mistake_in(removal) => {
                format!("sends `{removal}`, although {mistake}")
            }
            ExpiryAction::ReadClocks(_)
            | ExpiryAction::PassBarrier
            | ExpiryAction::Scan(..)
            | ExpiryAction::Read(_)
            | ExpiryAction::ReadView(_)
            | ExpiryAction::Remove(..)
            | ExpiryAction::Pause(_) => return Ok(()),
        };
        let why = format!("an expiry run {what}");
        Err(Violation { property: OnlyIdleKeysExpire, about: None, why })
    }

    fn mistake_in(&self, Request { key, operation, .. }: &Request) -> Option<&'static str> {
        let Some((object, true)) = self.reads.get(key) else {
            return Some("it has not found the layout unchanged since a read of the key");
        };

        let clock_and_period = self.slowest_ms.zip(period_ms(&self.view, key));
        let cutoff_ms = clock_and_period.and_then(|(now_ms, period)| now_ms.checked_sub(period));
        let times_ms = object.entries().iter().map(|(_, entry)| match entry {
            Entry::Value(value) => value.time_us / 1_000,
            Entry::Addition(added) => added.add_id.time_ms(),
        });
        if times_ms.max() > cutoff_ms {
            return Some("it has read an entry that is newer than its cutoff");
        }

        let was_read = if let Operation::Change { cancel, .. } = operation {
            cancel.iter().all(|add_id| object.knows(*add_id))
        } else {
            operation.context().is_some_and(|context| object.seen().includes(context.seen()))
        };
        (!was_read).then_some("that removes more than it has read")
    }
}

impl Checks<'_> {
    /// Checks by the true time that a write which a node has admitted will not expire early.
    pub(crate) fn check_timestamp(&self, host: usize, request: &Request) -> Result<(), Violation> {
        let at = &self.hosts[host];
        let view = at.process.as_ref().and_then(|process| process.membership.view());
        let Some(period_ms) = view.and_then(|view| period_ms(view, &request.key)) else {
            return Ok(());
        };
        let (time_ms, max_age_ms) = if let Operation::Put { time_us, .. } = &request.operation {
            (time_us / 1_000, ClusterClock::TOLERANCE_MS)
        } else if let Operation::Change { add, .. } = &request.operation
            && let Some(oldest) = add.iter().map(|added| added.add_id).min()
        {
            (oldest.time_ms(), period_ms / 2)
        } else {
            return Ok(());
        };

        let age_ms = self.wall_clock_ms().saturating_sub(time_ms);
        if age_ms <= max_age_ms + MAX_ERROR_MS || !self.must_know_time(host) {
            return Ok(());
        }
        let why = format!("{} admits `{request}` with a timestamp {age_ms} ms old", at.member.name);
        Err(Violation { property: OnlyIdleKeysExpire, about: None, why })
    }
}

fn period_ms(view: &View, key: &Key) -> Option<u64> {
    Some(u64::from(view.bucket(&key.bucket)?.expire_after_s?.get()) * 1_000)
}

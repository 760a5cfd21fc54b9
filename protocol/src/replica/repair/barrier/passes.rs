//! A shard's side of barriers: it runs one pass at a time. All requests that arrive meanwhile share
//! the next pass, so the state does not grow with the number of callers.

use alloc::boxed::Box;

use super::{BarrierStatus, PassScope, pass::Pass};
use crate::{
    id::{Incarnation, NodeId},
    replica::env::Env,
    ring::view::View,
};

/// The running and the queued pass of a shard.
#[derive(Clone, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub(crate) struct Passes {
    /// The number of the session's first pass.
    session: Option<u64>,
    /// The number of the last pass that was started.
    started: u64,
    /// The number of the last pass that has finished.
    finished: u64,
    pub(crate) running: Option<Box<Pass>>,
    queued: Option<PassScope>,
}

impl Passes {
    /// Starts or queues a pass. The request is ignored during a layout change, while a record may
    /// be corrupt, and until the Merkle trees match the records again.
    pub(crate) fn request(&mut self, env: &mut Env<'_>, scope: PassScope) {
        if self.session.is_none() {
            let is_stable = env.view.next().is_none() && env.view.lists(env.me);
            let is_intact = env.marks.len() == 0 && !env.marks.has_more();
            if !is_stable || !is_intact || !env.trees.is_complete() {
                return;
            }
            self.session = Some(self.started + 1);
        }
        self.queued = self.queued.max(Some(scope));
        self.maybe_start(env);
    }

    /// Finishes the pass `number`, whose fsync has completed.
    pub(crate) fn synced(&mut self, env: &mut Env<'_>, number: u64) {
        if number == self.started && self.running.take().is_some() {
            self.finished = number;
            self.maybe_start(env);
        }
    }

    /// Abandons all passes, which makes every barrier begin again.
    pub(crate) fn end_session(&mut self) {
        self.session = None;
        self.running = None;
        self.queued = None;
    }

    pub(crate) fn status(
        &self,
        node: NodeId,
        incarnation: Incarnation,
        view: &View,
    ) -> BarrierStatus {
        BarrierStatus {
            node,
            incarnation,
            view: view.id(),
            listed: view.listed().len(),
            session: self.session,
            requested: self.started + u64::from(self.queued.is_some()),
            finished: self.finished,
            overdue: self.running.as_ref().and_then(|pass| pass.overdue()),
        }
    }

    fn maybe_start(&mut self, env: &mut Env<'_>) {
        if self.running.is_none()
            && let Some(scope) = self.queued.take()
        {
            self.started += 1;
            self.running = Some(Box::new(Pass::start(env, self.started, scope)));
        }
    }
}

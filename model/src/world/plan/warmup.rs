//! Warm-up: client tasks that run to completion, in one fixed order, before the initial state.
//! This saves most of the states when it matters only that something was written or deleted.

use cartwheel_protocol::Timer;

use crate::world::{World, action::Action, client::Op};

impl World {
    /// Runs a client's tasks up to and including `op`, delivering every message immediately.
    pub(crate) fn warm_up_to(&mut self, op: Op, apply: &mut dyn FnMut(&mut Self, Action)) {
        let is_theirs = |action: &Action| {
            let theirs = op.client;
            matches!(action, Action::Invoke { client, .. } if *client == theirs)
        };
        while !self.is_over(op)
            && let Some(invoke) = self.enabled().into_iter().find(is_theirs)
        {
            apply(self, invoke);
            self.deliver_and_sync_all(apply);
        }
    }

    /// Whether a pending operation was sent to an unreachable node during the warm-up. The
    /// responses to that node were lost without spending a budget.
    pub(crate) fn lost_responses_in_warm_up(&self, op: Op) -> bool {
        let plan = &self.setup.plan;
        let mut attempts = self.clients[usize::from(op.client)].attempts.iter();
        attempts.any(|attempt| attempt.step == op.step && plan.unreachable.contains(&attempt.host))
            && plan.begins_after.is_some_and(|last| op.client == last.client && op <= last)
    }

    /// Delivers all messages but those to unreachable nodes, and syncs all disks.
    fn deliver_and_sync_all(&mut self, apply: &mut dyn FnMut(&mut Self, Action)) {
        let unreachable = self.setup.plan.unreachable.clone();
        let may_run = |action: &Action| {
            matches!(action, Action::Deliver(_) | Action::Sync(_) | Action::Fire(_, Timer::Trees))
        };
        loop {
            for at in &unreachable {
                let node = self.node(*at);
                if self.network.packets().iter().any(|packet| packet.to == node) {
                    self.network.make_mut().drop_to(node);
                    self.mark_dirty();
                }
            }
            let Some(action) = self.enabled().into_iter().find(may_run) else { return };
            apply(self, action);
        }
    }
}

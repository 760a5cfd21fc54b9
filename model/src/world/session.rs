//! Sessions: a client that keeps the core's [`Session`] and uses it as the client library does
//! (rules C2 and C3).

use std::sync::Arc;

use cartwheel_protocol::{
    client::cart::{Line, Session, SessionRead},
    context::Binding,
    id::AddId,
    object::Object,
    request::Operation,
};

use crate::{
    observer::Observer,
    world::{
        World,
        client::{Op, TaskKind},
    },
};

/// A client's session, with the ghost state that judges it.
#[derive(Clone, Debug, Default, Eq, Hash, PartialEq)]
pub(crate) struct SessionState {
    session: Session,
    /// The client's additions that one of its reads could tell were removed, as a set of
    /// [`Op::bit`]s.
    pub(crate) known_removed: u64,
    /// Whether a node has reaped since the read in progress began.
    pub(crate) has_raced_reap: bool,
}

impl World {
    /// Returns the ids that a setting cancels.
    pub(super) fn replaced_by(&self, op: Op) -> Arc<[AddId]> {
        let client = &self.clients[usize::from(op.client)];
        let state = client.session.as_ref().expect("only a session sets a quantity");
        let seen = client.shown.iter().filter_map(|add_id| Op::of(add_id.0));
        let seen: Vec<_> = seen.map(|of| self.addition(of)).collect();
        let line = Line::empty(self.addition(op).sku, None);
        state.session.replaced(&seen, |added| line.matches(added)).into()
    }

    /// Tells the client's session, if it has one, how its current task ended.
    pub(super) fn end_in_session(&mut self, op: Op, succeeded: bool) {
        let client = &self.clients[usize::from(op.client)];
        if client.session.is_none() {
            return;
        }
        let is_unknown = client.current.as_ref().is_some_and(|current| current.unknown);
        let operation = self.request(op).operation;
        let sent = self.task(op).additions(op).fold(0, |bits, of| bits | of.bit());
        let state = self.session_mut(op).expect("it has one");
        state.has_raced_reap = false;
        let Operation::Change { cancel, add, .. } = operation else { return };
        state.session.send(&add);
        if succeeded {
            state.session.acknowledge(&cancel, &add);
            // A retry makes a removed addition the session's latest change again.
            state.known_removed &= !sent;
        } else if !is_unknown {
            state.session.refuse(&add);
        }
    }

    /// Returns what the client's session, if it has one, shows of the cart that its read returned.
    ///
    /// # Panics
    ///
    /// If the session's token, which is all that an HTTP client keeps, gives another result.
    pub(super) fn read_in_session(
        &mut self,
        op: Op,
        cart: &Object,
        forgotten: Option<AddId>,
        observer: &mut dyn Observer,
    ) -> Option<SessionRead> {
        self.clients[usize::from(op.client)].session.as_ref()?;
        let binding = Binding::new(self.setup.config.cluster, &self.record_key(op).key);
        let strict = self.is_strict(op);
        let session = &mut self.session_mut(op)?.session;
        let mut resumed = Session::resume(&session.token(binding), binding).expect("its own token");
        let read = session.show(cart, forgotten, strict);
        assert_eq!(resumed.show(cart, forgotten, strict), read, "a token holds its session (C3)");
        if let Some(behaviour) = observer.behaviour() {
            behaviour.session_read(&read);
            behaviour.token(&session.token(binding));
        }
        Some(read)
    }

    /// Notes that a node has reaped, for every session that waits for a read.
    pub(super) fn note_reap_in_sessions(&mut self) {
        let is_read = |op: &Op| self.task(*op).kind == TaskKind::Get;
        for op in self.pending().filter(is_read).collect::<Vec<_>>() {
            if let Some(state) = self.session_mut(op) {
                state.has_raced_reap = true;
            }
        }
    }

    pub(crate) fn session_mut(&mut self, op: Op) -> Option<&mut SessionState> {
        self.clients.make_mut()[usize::from(op.client)].session.as_deref_mut()
    }
}

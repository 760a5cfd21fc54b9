//! What clients see of a cart: quantities (rule C2) and sessions (rule C3).
//!
//! These checks judge the core's lines and sessions by the clients' tasks and the ghost state. All
//! other properties are judged on what the store returned.

use cartwheel_protocol::{
    client::cart::{SessionRead, lines},
    id::AddId,
    object::{Addition, Object},
};

use crate::{
    observer::{Observer, Witness},
    property::Property,
    world::{
        World,
        client::{Op, TaskKind, write_name},
        ghost::{InvokedWrite, WriteStatus},
    },
};

/// A response to a read of a cart.
#[derive(Clone, Copy)]
pub(crate) struct CartResponse<'a> {
    /// The index of the node that replied to the client.
    pub(crate) at: usize,
    pub(crate) cart: &'a Object,
    /// The number of owners that responded.
    pub(crate) owners: u8,
    /// Whether another node coordinated the read, some time before the reply.
    pub(crate) is_forwarded: bool,
}

impl World {
    /// Checks the quantity of the additions that a read shows, which are all of one line, and that
    /// no setting among them has left another in place.
    pub(crate) fn check_quantity(
        &mut self,
        op: Op,
        shown: &[Addition],
        observer: &mut dyn Observer,
    ) {
        let tasks = shown.iter().filter_map(|added| self.setup.plan.task(Op::of(added.add_id.0)?));
        let (settings, plain): (Vec<_>, Vec<_>) =
            tasks.partition(|task| task.kind == TaskKind::Set);

        if settings.len() > 1 {
            observer.note(Witness::ConcurrentSettings);
        }
        if !settings.is_empty() && !plain.is_empty() {
            observer.note(Witness::AdditionBesideSetting);
        }
        if shown.len() > 1 {
            observer.exercise(Property::QuantitiesAreRight.into());
        }

        // Concurrent settings do not add up: the largest wins, and plain additions count on top.
        let set = settings.iter().map(|task| u64::from(task.quantity)).max().unwrap_or(0);
        let expected = set + plain.iter().map(|task| u64::from(task.quantity)).sum::<u64>();
        let lines = lines(shown);
        if let Some(behaviour) = observer.behaviour() {
            behaviour.lines(&lines);
        }
        let actual: u64 = lines.iter().map(|of| of.quantity).sum();
        if actual != expected {
            let why = format!(
                "The read {op} shows {} with a quantity of {actual} instead of {expected}.",
                names(shown.iter().map(|added| added.add_id))
            );
            self.ghost.make_mut().violate(Property::QuantitiesAreRight, why);
        }

        if let Some((setting, left)) = self.unreplaced(&Vec::from_iter(shown), observer) {
            let why =
                format!("The read {op} shows {setting} beside {left}, which it must replace.");
            self.ghost.make_mut().violate(Property::SettingsReplaceAdditions, why);
        }
    }

    /// Returns the additions that a setting must replace if it is invoked now, as a set of
    /// [`Op::bit`]s: those that its client was shown, has sent with an unknown outcome, or must be
    /// shown by its session. An addition that the client has already removed needs no more.
    pub(crate) fn additions_to_replace(&self, op: Op, observer: &mut dyn Observer) -> u64 {
        let shown = self.clients[usize::from(op.client)].shown.iter();
        let shown = shown.filter_map(|add_id| Op::of(add_id.0));
        let is_resolved = |of: &Op| {
            self.sent_by(op.client, WriteStatus::Acknowledged).any(|known| known == *of)
                || self.has_removed(op.client, self.setup.plan.add_id(*of))
        };
        let unknown = self.sent_by(op.client, WriteStatus::Invoked).filter(|of| !is_resolved(of));
        let unknown = unknown.inspect(|_| observer.note(Witness::SettingAfterUnknown));
        shown.chain(unknown).chain(self.promised_to(op.client)).fold(0, |bits, of| bits | of.bit())
    }

    /// Returns a setting among these additions, and another of them that it should have replaced.
    pub(super) fn unreplaced(
        &self,
        live: &[&Addition],
        observer: &mut dyn Observer,
    ) -> Option<(Op, Op)> {
        let ops = || live.iter().filter_map(|added| Op::of(added.add_id.0));
        let mut settings = ops().filter_map(|op| self.ghost.write(op)).filter(|w| w.replaces != 0);
        settings.find_map(|setting| {
            observer.exercise(Property::SettingsReplaceAdditions.into());
            Some((setting.op, ops().find(|of| setting.replaces & of.bit() != 0)?))
        })
    }

    /// Checks what a session makes of a response. A strict read shows only what the store returned,
    /// but tells the session of removals like any other.
    pub(crate) fn check_session(
        &mut self,
        op: Op,
        response: CartResponse<'_>,
        read: &SessionRead,
        observer: &mut dyn Observer,
    ) {
        let known_removed = self.learn_removals(op, response, observer);
        if self.is_strict(op) {
            if !read.shown.iter().eq(response.cart.additions()) {
                let why = format!("The strict read {op} does not show what the store returned.");
                self.ghost.make_mut().violate(Property::SessionsSeeOwnChanges, why);
            }
            return;
        }

        if !read.from_session.is_empty() {
            observer.note(Witness::SessionSupplied);
            if response.owners == 0 {
                observer.note(Witness::SessionWithoutOwners);
            }
        }
        if !read.hidden.is_empty() {
            observer.note(Witness::SessionHid);
        }

        if self.writes_of(op.client, WriteStatus::Acknowledged).next().is_some() {
            observer.exercise(Property::SessionsSeeOwnChanges.into());
        }
        if let Some(what) = self.session_error(op.client, response.cart, read) {
            let why = format!("The read {op} {what}.");
            self.ghost.make_mut().violate(Property::SessionsSeeOwnChanges, why);
        }

        if known_removed != 0 {
            observer.exercise(Property::SessionsReviveNothing.into());
        }
        let mut supplied = read.from_session.iter().filter_map(|add_id| Op::of(add_id.0));
        if let Some(revived) = supplied.find(|of| known_removed & of.bit() != 0) {
            let why = format!(
                "The read {op} shows {revived} from its session, although it or an earlier read \
                 could tell that {revived} was removed."
            );
            self.ghost.make_mut().violate(Property::SessionsReviveNothing, why);
        }
    }

    /// Says how a sloppy read differs from the store's `cart` with the client's own changes.
    fn session_error(&self, client: u8, cart: &Object, read: &SessionRead) -> Option<String> {
        let is_shown = |add_id: AddId| read.shown.iter().any(|added| added.add_id == add_id);
        let (removed, kept): (Vec<_>, Vec<_>) =
            cart.additions().into_iter().partition(|added| self.has_removed(client, added.add_id));
        let (returned, supplied): (Vec<_>, Vec<_>) =
            read.shown.iter().partition(|added| cart.additions().contains(added));
        let is_own = |added: &&Addition| {
            self.sent_by(client, WriteStatus::Acknowledged).any(|of| self.addition(of) == **added)
        };
        if let Some(added) = read.shown.iter().find(|added| self.has_removed(client, added.add_id))
        {
            return Some(format!("shows {}, which its client removed", write_name(added.add_id.0)));
        }
        if let Some(of) = self.promised_to(client).find(|of| !is_shown(self.setup.plan.add_id(*of)))
        {
            return Some(format!("misses {of}, which was acknowledged to its client"));
        }
        let is_faithful = returned == kept
            && supplied.iter().all(is_own)
            && supplied.iter().map(|added| &added.add_id).eq(&read.from_session)
            && read.hidden.iter().eq(removed);
        let shown = || names(read.shown.iter().map(|added| added.add_id));
        (!is_faithful).then(|| format!("shows {}, and misreports the store's {cart}", shown()))
    }

    /// Adds to the client's additions that its reads could tell were removed, and returns them all.
    ///
    /// Every listed node knows the floor of a round before any node reaps. So once a cancellation
    /// is reaped, even a fallback with an empty disk can tell, unless it answered earlier.
    fn learn_removals(
        &mut self,
        op: Op,
        response: CartResponse<'_>,
        observer: &mut dyn Observer,
    ) -> u64 {
        let CartResponse { at, cart, is_forwarded, .. } = response;
        let state = self.clients[usize::from(op.client)].session.as_ref().expect("a session");
        let knows_floor =
            self.newest().lists(self.setup.nodes[at]) && !(is_forwarded && state.has_raced_reap);
        let mut known = state.known_removed;
        for of in self.sent_by(op.client, WriteStatus::Acknowledged) {
            let add_id = self.setup.plan.add_id(of);
            let is_live = cart.additions().iter().any(|added| added.add_id == add_id);
            if is_live || !self.ghost.is_cancelled(add_id) || self.has_removed(op.client, add_id) {
                continue;
            }
            let how = if cart.cancelled().contains(&add_id) {
                Witness::SessionFoundCancelled
            } else if knows_floor && self.ghost.reaped.cancelled.contains(&add_id) {
                Witness::SessionFoundReaped
            } else {
                continue;
            };
            observer.note(how);
            known |= of.bit();
        }
        self.session_mut(op).expect("a session").known_removed = known;
        known
    }

    /// Returns the additions that a client's session must show: the acknowledged ones, unless
    /// somebody has removed them, or a removal of them could have been reaped.
    fn promised_to(&self, client: u8) -> impl Iterator<Item = Op> {
        let floor = self.reap_views.iter().filter_map(|round| round.view.reaped().floor).max();
        self.sent_by(client, WriteStatus::Acknowledged).filter(move |of| {
            let add_id = self.setup.plan.add_id(*of);
            !self.ghost.is_cancelled(add_id) && Some(add_id) > floor
        })
    }

    /// Whether an acknowledged write of this client has cancelled an addition.
    fn has_removed(&self, client: u8, add_id: AddId) -> bool {
        self.writes_of(client, WriteStatus::Acknowledged).any(|of| of.cancels.contains(&add_id))
    }

    /// Returns the additions in a client's writes with this outcome.
    fn sent_by(&self, client: u8, status: WriteStatus) -> impl Iterator<Item = Op> {
        self.writes_of(client, status).flat_map(|write| self.task(write.op).additions(write.op))
    }

    fn writes_of(&self, client: u8, status: WriteStatus) -> impl Iterator<Item = &InvokedWrite> {
        self.ghost.writes().filter(move |write| write.op.client == client && write.status == status)
    }
}

/// `(c1.1, c2.1)`
fn names(ids: impl Iterator<Item = AddId>) -> String {
    format!("({})", ids.map(|add_id| write_name(add_id.0)).collect::<Vec<_>>().join(", "))
}

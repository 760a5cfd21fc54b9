//! Sessions: read-your-writes for one cart, through any partition (rule C3).
//!
//! The session guarantees of Terry et al. (1994) make a read wait for a replica that has the
//! session's writes, which a partition can prevent. Here the client keeps the writes themselves,
//! and lays them over whatever a read returns. They are never written back, so a forged token
//! misleads only the client that presents it.

use alloc::{collections::VecDeque, vec::Vec};
use core::fmt;

use serde::{Deserialize, Serialize};

use crate::{
    format::{self, encoded_len},
    id::AddId,
    limits::MAX_ADDITIONS,
    requests::validate::check_addition,
    versions::{
        context::Binding,
        object::{Addition, Object},
    },
};

/// The maximum length of a token, in bytes. In Base64 that is 2,000 characters, about half of the
/// 4 KiB that nginx allows by default for all headers of a response.
pub const MAX_TOKEN_BYTES: usize = 1_500;

/// The bytes of a token beside its changes: version, flag, count and checksum.
const TOKEN_OVERHEAD: usize = 1 + 1 + 2 + 8;

/// What one client remembers of its own changes to one cart.
#[derive(Clone, Debug, Default, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
pub struct Session {
    /// Whether a change was dropped for lack of room.
    is_truncated: bool,
    /// The latest acknowledged changes, oldest first. No addition is listed twice, or cancelled.
    changes: VecDeque<Change>,
    /// The additions that this process has sent and not cancelled, once per attempt that was not
    /// refused. They are not in the token: a client that gets no response gets no token either, and
    /// a forged token must not decide what a setting cancels.
    #[serde(skip)]
    sent: VecDeque<Addition>,
}

#[derive(Clone, Debug, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
struct Change {
    cancel: Vec<AddId>,
    add: Vec<Addition>,
}

/// A read as a session sees it.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct SessionRead {
    /// The additions to show, sorted by id.
    pub shown: Vec<Addition>,
    /// The ids of the shown additions that only the session knows, sorted.
    pub from_session: Vec<AddId>,
    /// The additions that the store returned although the session has removed them, sorted by id.
    pub hidden: Vec<Addition>,
}

/// The token is malformed, corrupt, or of another cluster, bucket or cart.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct InvalidToken;

impl Session {
    /// Returns the session's acknowledged changes as a token of at most [`MAX_TOKEN_BYTES`], which
    /// is valid only for the cart of `binding`.
    pub fn token(&self, binding: Binding) -> Vec<u8> {
        format::encode_bound(self, binding)
    }

    /// Resumes a session from the output of [`Session::token`].
    ///
    /// # Errors
    /// Fails if the bytes are not a token of this cart, or contain an invalid addition.
    pub fn resume(token: &[u8], binding: Binding) -> Result<Self, InvalidToken> {
        if token.len() > MAX_TOKEN_BYTES {
            return Err(InvalidToken);
        }
        let decoded: Self = format::decode_bound(token, binding).ok_or(InvalidToken)?;
        decoded.additions().try_for_each(check_addition).map_err(|_| InvalidToken)?;
        // Anybody can compute the checksum, so the changes need not be free of repetitions.
        let mut session = Self { is_truncated: decoded.is_truncated, ..Self::default() };
        decoded.changes.iter().for_each(|change| session.record(&change.cancel, &change.add));
        session.truncate();
        Ok(session)
    }

    /// Returns whether the session has dropped its oldest changes, which a read may then miss.
    pub fn is_truncated(&self) -> bool {
        self.is_truncated
    }

    /// Notes that a change with these additions is about to be sent. Only the latest 1,000
    /// additions are remembered.
    pub fn send(&mut self, add: &[Addition]) {
        self.sent.extend(add.iter().cloned());
        self.sent.drain(..self.sent.len().saturating_sub(MAX_ADDITIONS));
    }

    /// Notes that one attempt at these additions had no effect. Earlier attempts still may.
    pub fn refuse(&mut self, add: &[Addition]) {
        for added in add {
            if let Some(at) = self.sent.iter().rposition(|sent| sent == added) {
                self.sent.remove(at);
            }
        }
    }

    /// Records an acknowledged change, and drops the oldest ones until the token fits. Changes are
    /// dropped whole, because half of a setting would show a quantity that the cart never had.
    pub fn acknowledge(&mut self, cancel: &[AddId], add: &[Addition]) {
        self.sent.retain(|sent| !cancel.contains(&sent.add_id));
        self.record(cancel, add);
        self.truncate();
    }

    /// Returns what a client shows after a read. A strict read shows only what the store returned,
    /// but tells the session of removals like any other.
    pub fn show(&mut self, cart: &Object, forgotten: Option<AddId>, strict: bool) -> SessionRead {
        let read = self.read(cart, forgotten);
        if !strict {
            return read;
        }
        let shown = cart.additions().into_iter().cloned().collect();
        SessionRead { shown, ..SessionRead::default() }
    }

    /// Lays the session's changes over a read of the cart. `forgotten` is that of the response.
    ///
    /// The session keeps an addition or a removal that the read found, since the next read may miss
    /// it. It drops an addition that another client has cancelled, or may have: if the cart can
    /// have forgotten that cancellation, the removed item would otherwise return.
    fn read(&mut self, cart: &Object, forgotten: Option<AddId>) -> SessionRead {
        let is_cancelled = |id: AddId| {
            mutant!(SessionKeepsCancelled, return false);
            cart.cancelled().binary_search(&id).is_ok()
        };
        self.drop_additions(|id| is_cancelled(id) || Some(id) <= forgotten);
        let is_hidden = |added: &Addition| {
            mutant!(SessionShowsRemoved, return false);
            self.cancels(added.add_id)
        };
        let mut shown: Vec<Addition> = cart.additions().into_iter().cloned().collect();
        let hidden = shown.extract_if(.., |added| is_hidden(added)).collect();
        let missed = self.additions().filter(|added| !cart.knows(added.add_id));
        let mut from_session = Vec::new();
        for added in missed {
            from_session.push(added.add_id);
            shown.push(added.clone());
        }
        from_session.sort_unstable();
        shown.sort_unstable_by_key(|added| added.add_id);
        mutant!(SessionDropsSeen, self.drop_additions(|id| cart.knows(id)));
        SessionRead { shown, from_session, hidden }
    }

    /// Returns the ids that a setting or a removal of the `chosen` items must cancel, sorted: those
    /// that the client has `seen`, and those that it has sent itself (rule C2). An attempt with an
    /// unknown outcome could otherwise arrive late, and change the quantity that was set.
    pub fn replaced<'a>(
        &'a self,
        seen: impl IntoIterator<Item = &'a Addition>,
        chosen: impl Fn(&Addition) -> bool,
    ) -> Vec<AddId> {
        let seen = seen.into_iter().filter(|seen| chosen(seen));
        let sent = self.sent.iter().filter(|sent| {
            mutant!(SettingSkipsTimedOutAdd, return chosen(sent) && mutants::is_acked(self, sent));
            chosen(sent)
        });
        let mut ids: Vec<_> = seen.chain(sent).map(|added| added.add_id).collect();
        ids.sort_unstable();
        ids.dedup();
        ids
    }

    /// Appends a change. What it repeats moves there from earlier changes, which are dropped first.
    fn record(&mut self, cancel: &[AddId], add: &[Addition]) {
        let mut change = Change { cancel: cancel.to_vec(), add: Vec::new() };
        change.cancel.sort_unstable();
        change.cancel.dedup();
        for added in add {
            let id = added.add_id;
            if !change.adds(id) && !change.cancels(id) && !self.cancels(id) {
                // Like the store, the session keeps the first addition under an id.
                let first = self.additions().find(|known| known.add_id == id);
                change.add.push(first.unwrap_or(added).clone());
            }
        }
        for earlier in &mut self.changes {
            earlier.cancel.retain(|id| !change.cancels(*id));
        }
        self.drop_additions(|id| change.cancels(id) || change.adds(id));
        if !change.is_empty() {
            self.changes.push_back(change);
        }
    }

    fn truncate(&mut self) {
        let mut bytes = TOKEN_OVERHEAD + self.changes.iter().map(encoded_len).sum::<usize>();
        while bytes > MAX_TOKEN_BYTES
            && let Some(oldest) = self.changes.pop_front()
        {
            bytes -= encoded_len(&oldest);
            self.is_truncated = true;
        }
    }

    fn drop_additions(&mut self, is_dropped: impl Fn(AddId) -> bool) {
        self.changes.retain_mut(|change| {
            change.add.retain(|added| !is_dropped(added.add_id));
            !change.is_empty()
        });
    }

    fn additions(&self) -> impl Iterator<Item = &Addition> {
        self.changes.iter().flat_map(|change| &change.add)
    }

    fn cancels(&self, add_id: AddId) -> bool {
        self.changes.iter().any(|change| change.cancels(add_id))
    }
}

impl Change {
    fn adds(&self, add_id: AddId) -> bool {
        self.add.iter().any(|added| added.add_id == add_id)
    }

    fn cancels(&self, add_id: AddId) -> bool {
        self.cancel.binary_search(&add_id).is_ok()
    }

    fn is_empty(&self) -> bool {
        self.cancel.is_empty() && self.add.is_empty()
    }
}

impl fmt::Display for InvalidToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the session token is corrupt, or belongs to another cluster, bucket or cart")
    }
}

impl core::error::Error for InvalidToken {}

#[cfg(feature = "mutants")]
mod mutants {
    use super::*;

    /// `setting-skips-timed-out-add`: returns whether an addition that was sent is also
    /// acknowledged.
    pub(super) fn is_acked(session: &Session, sent: &Addition) -> bool {
        session.additions().any(|added| added == sent)
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec;

    use proptest::{collection::vec as vec_of, prelude::*};

    use super::*;
    use crate::{
        client::cart::Line,
        id::Incarnation,
        versions::{
            object::Entry,
            vector_clock::{Actor, Dot, VersionVector},
        },
    };

    const ANN: Binding = Binding(1);

    fn milk(id: u128) -> Addition {
        Addition::new(AddId(id), "milk", 1)
    }

    fn cart(live: &[u128], cancelled: &[u128]) -> Object {
        let actor = Actor { incarnation: Incarnation(1), n: 1 };
        let entry = |id: &u128| (Dot { actor, counter: *id as u64 }, Entry::Addition(milk(*id)));
        let seen = VersionVector::from_dots([Dot { actor, counter: 100 }]);
        let cancelled = cancelled.iter().copied().map(AddId).collect();
        Object::from_parts(seen, live.iter().map(entry).collect(), cancelled)
    }

    fn shown(session: &mut Session, cart: &Object, forgotten: Option<u128>) -> Vec<u128> {
        let read = session.read(cart, forgotten.map(AddId));
        read.shown.iter().map(|added| added.add_id.0).collect()
    }

    #[test]
    fn read_shows_own_additions_and_hides_own_removals() {
        let mut session = Session::default();
        session.acknowledge(&[AddId(1)], &[milk(2), milk(3)]);
        let expected = SessionRead {
            shown: vec![milk(2), milk(3), milk(4)],
            from_session: vec![AddId(2)],
            hidden: vec![milk(1)],
        };
        assert_eq!(session.read(&cart(&[1, 3, 4], &[]), None), expected);
        assert_eq!(shown(&mut session, &Object::new(), None), [2, 3]);
    }

    #[test]
    fn addition_is_dropped_if_it_is_or_may_have_been_cancelled() {
        let mut session = Session::default();
        session.acknowledge(&[AddId(1)], &[milk(2), milk(3), milk(4)]);
        assert_eq!(shown(&mut session, &cart(&[], &[4]), Some(2)), [3]);
        assert_eq!(shown(&mut session, &cart(&[1], &[]), None), [3]);
        assert!(!session.is_truncated());
    }

    #[test]
    fn retry_of_a_removed_addition_stays_hidden() {
        let mut session = Session::default();
        session.acknowledge(&[], &[milk(1)]);
        session.acknowledge(&[AddId(1)], &[]);
        session.acknowledge(&[], &[milk(1)]);
        assert_eq!(shown(&mut session, &Object::new(), None), [0; 0]);
    }

    #[test]
    fn removal_that_a_read_has_found_still_hides_the_item_on_a_stale_owner() {
        let mut session = Session::default();
        session.acknowledge(&[AddId(1)], &[]);
        assert_eq!(shown(&mut session, &cart(&[], &[1]), None), [0; 0]);
        let mut resumed = Session::resume(&session.token(ANN), ANN).expect("its own token");
        assert_eq!(shown(&mut resumed, &cart(&[1], &[]), None), [0; 0]);
    }

    #[test]
    fn token_holds_ten_settings_of_100_bytes_and_then_drops_the_oldest() {
        let line = Line::empty("s".repeat(40), Some("a".repeat(60).into()));
        let mut session = Session::default();
        for id in 1..=11 {
            assert!(!session.is_truncated(), "{id}");
            session.acknowledge(&[AddId(100 + id)], &[line.setting(AddId(id), 1_000_000)]);
            assert!(session.token(ANN).len() <= MAX_TOKEN_BYTES);
        }
        let mut resumed = Session::resume(&session.token(ANN), ANN).expect("its own token");
        assert!(resumed.is_truncated());
        assert_eq!(shown(&mut resumed, &Object::new(), None), Vec::from_iter(2..=11));
    }

    #[test]
    fn retries_take_no_room_in_the_token() {
        let mut session = Session::default();
        session.acknowledge(&[AddId(1)], &[milk(2)]);
        let token = session.token(ANN);
        session.acknowledge(&[AddId(1)], &[milk(2)]);
        assert_eq!(session.token(ANN), token);
    }

    #[test]
    fn token_holds_a_removal_of_92_ids() {
        for (count, is_truncated) in [(92, false), (93, true)] {
            let mut session = Session::default();
            session.acknowledge(&Vec::from_iter((0..count).map(AddId)), &[]);
            assert_eq!(session.is_truncated(), is_truncated, "{count}");
        }
    }

    #[test]
    fn token_above_the_maximum_length_is_invalid() {
        let token = |first_sku_bytes| {
            let change = |(id, bytes)| Change {
                cancel: Vec::new(),
                add: vec![Addition::new(AddId(id), "s".repeat(bytes), 1)],
            };
            let changes = [(1, first_sku_bytes), (2, 700), (3, 700)].map(change).into();
            Session { changes, ..Session::default() }.token(ANN)
        };
        let longest = token(21);
        assert_eq!(longest.len(), MAX_TOKEN_BYTES);
        assert!(Session::resume(&longest, ANN).is_ok());
        assert_eq!(Session::resume(&token(22), ANN), Err(InvalidToken));
    }

    #[test]
    fn repeated_change_is_among_the_latest() {
        let large = |id| Addition::new(AddId(id), "s".repeat(MAX_TOKEN_BYTES / 2), 1);
        let mut session = Session::default();
        session.acknowledge(&[AddId(1)], &[milk(2)]);
        session.acknowledge(&[], &[large(3)]);
        session.acknowledge(&[AddId(1)], &[milk(2)]);
        session.acknowledge(&[], &[large(4)]);
        assert_eq!(shown(&mut session, &cart(&[1], &[]), None), [2, 4]);
    }

    #[test]
    fn token_of_another_cart_or_with_any_flipped_bit_is_invalid() {
        let mut session = Session::default();
        session.acknowledge(&[AddId(1)], &[milk(2)]);
        let token = session.token(ANN);
        assert_eq!(Session::resume(&token, ANN), Ok(session));
        assert_eq!(Session::resume(&token, Binding(2)), Err(InvalidToken));
        for bit in 0..8 * token.len() {
            let mut flipped = token.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(Session::resume(&flipped, ANN), Err(InvalidToken), "bit {bit}");
        }
    }

    #[test]
    fn forged_token_cannot_show_an_addition_twice_or_out_of_range() {
        let forged = |add: Vec<Addition>| {
            let changes = [Change { cancel: Vec::new(), add }].into();
            Session::resume(&Session { changes, ..Session::default() }.token(ANN), ANN)
        };
        let mut repeated = forged(vec![milk(1), milk(1)]).expect("valid additions");
        assert_eq!(shown(&mut repeated, &Object::new(), None), [1]);
        assert_eq!(forged(vec![Addition { quantity: 0, ..milk(1) }]), Err(InvalidToken));
    }

    #[test]
    fn setting_replaces_what_was_seen_or_may_still_arrive() {
        let mut session = Session::default();
        session.send(&[milk(2)]);
        session.acknowledge(&[], &[milk(2)]);
        session.send(&[milk(3), Addition::new(AddId(4), "tea", 1)]);
        // A refused retry says nothing about the first attempt.
        session.send(&[milk(3), milk(5)]);
        session.refuse(&[milk(3), milk(5)]);
        let is_milk = |added: &Addition| &*added.sku == "milk";
        assert_eq!(session.replaced(&[milk(1)], is_milk), [1, 2, 3].map(AddId));
    }

    #[test]
    fn token_does_not_decide_what_a_setting_cancels() {
        let mut session = Session::default();
        session.send(&[milk(1)]);
        session.acknowledge(&[], &[milk(1)]);
        let resumed = Session::resume(&session.token(ANN), ANN).expect("its own token");
        assert_eq!(resumed.replaced(&[], |_| true), []);
    }

    proptest! {
        #[test]
        fn token_always_fits_and_round_trips(
            changes in vec_of(
                (vec_of(0..300u128, 0..40), vec_of((0..300u128, 1..400usize), 0..3)),
                0..60,
            ),
        ) {
            let mut session = Session::default();
            for (cancel, add) in changes {
                let cancel: Vec<_> = cancel.into_iter().map(AddId).collect();
                let addition = |(id, len)| Addition::new(AddId(id), "s".repeat(len), 1);
                session.acknowledge(&cancel, &add.into_iter().map(addition).collect::<Vec<_>>());
            }
            prop_assert_eq!(Session::resume(&session.token(ANN), ANN), Ok(session));
        }
    }
}

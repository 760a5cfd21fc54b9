//! What clients were shown: their own changes (read your writes), and the quantities of lines.
//!
//! Nothing here feeds back into the other rules, which see only what the store returned.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    addition::line_hash,
    results::{Class, ShownCounts},
    rules::{Read, Recorder},
    state::{Cart, DeferredMiss},
    timeline::Moment,
    tracker::Miss,
    wait::Write,
};
use crate::history::cart::Shown;

/// The size for which a change counts at least.
///
/// Guarantees: "A token holds at least the latest 10 changes of 100 bytes."
const MIN_CHANGE_BYTES: usize = 100;
/// The total size of the latest changes that even a truncated token must hold.
const PROMISED_BYTES: usize = 10 * MIN_CHANGE_BYTES;
/// The size of a removed id. An addition counts with the length of its SKU and attributes.
const ID_BYTES: usize = 16;

/// The sessions of a history, and how much their reads have exercised.
#[derive(Debug, Default)]
pub(crate) struct ShownChecker {
    pub(crate) counts: ShownCounts,
    /// The sessions, by number and cart.
    sessions: BTreeMap<(u64, u32), Session>,
    /// For a cart and an addition, the additions of the atomic changes that remove it.
    replacements: BTreeMap<(u32, u32), Vec<u32>>,
}

/// A successful read, with what the store returned and what the client was shown.
#[derive(Clone, Copy)]
pub(crate) struct ShownRead<'a> {
    pub(crate) read: Read,
    pub(crate) session: Option<u64>,
    pub(crate) returned: &'a [u32],
    pub(crate) shown: &'a Shown,
    pub(crate) reap_floor: Option<&'a str>,
}

/// One client's operations on one cart.
#[derive(Debug, Default)]
struct Session {
    is_busy: bool,
    /// The acknowledged changes, oldest first.
    changes: Vec<Change>,
    /// The additions that the token must have dropped, and the client has not sent again.
    dropped: BTreeSet<u32>,
}

#[derive(Debug)]
struct Change {
    add: Option<u32>,
    cancel: Box<[u32]>,
    bytes: u32,
    acknowledged: Moment,
}

impl ShownChecker {
    /// Records the invocation of an operation in a session.
    ///
    /// # Errors
    /// Fails if the session has an open operation on the cart.
    ///
    /// Guarantees: "The promise covers a session's requests that do not overlap."
    pub(crate) fn begin(
        &mut self,
        session: u64,
        cart: u32,
        add: Option<u32>,
        cancel: &[u32],
    ) -> Result<(), String> {
        let state = self.sessions.entry((session, cart)).or_default();
        if std::mem::replace(&mut state.is_busy, true) {
            return Err(format!("session {session} has overlapping operations on one cart"));
        }
        if let Some(added) = add {
            state.dropped.remove(&added);
            for removed in cancel {
                self.replacements.entry((cart, *removed)).or_default().push(added);
            }
        }
        Ok(())
    }

    /// Records the completion of that operation, whatever its outcome.
    pub(crate) fn end(&mut self, session: u64, cart: u32) {
        self.sessions.entry((session, cart)).or_default().is_busy = false;
    }

    /// Records an acknowledged change of a session.
    pub(crate) fn acknowledge(&mut self, session: u64, cart: &Cart, write: &Write) {
        let added = write.add.map_or(0, |added| cart.additions[added as usize].content.bytes);
        let bytes = MIN_CHANGE_BYTES.max(usize::from(added) + ID_BYTES * write.cancel.len()) as u32;
        let Write { add, acknowledged, .. } = *write;
        let change = Change { add, cancel: write.cancel[..].into(), bytes, acknowledged };
        self.sessions.entry((session, write.cart)).or_default().changes.push(change);
    }

    /// Checks what a read showed. The cart must already have been given what the store returned.
    pub(crate) fn check(
        &mut self,
        cart: &mut Cart,
        read: ShownRead<'_>,
        recorder: &mut Recorder<'_>,
    ) {
        self.counts.line_count += read.shown.lines.len() as u64;
        let shown = check_lines(cart, read, recorder);
        let mut none = Session::default();
        // Guarantees: "A strict read returns only what the store has."
        let session = match read.session.filter(|_| !read.read.strict) {
            Some(session) => {
                self.counts.session_read_count += 1;
                self.sessions.entry((session, recorder.cart)).or_default()
            }
            None => &mut none,
        };
        for added in session.changes.iter().filter_map(|change| change.add) {
            let mut later = self.replacements.get(&(recorder.cart, added)).into_iter().flatten();
            let is_proof = |later: &u32| {
                read.has_returned(cart, *later) && cart.additions[*later as usize].attempts == 1
            };
            // A read shows every addition that its token still holds. And a change is atomic, so a
            // read that returns its addition has also found its removals.
            if !shown.contains(&added)
                || (later.any(is_proof) && !read.may_have_forgotten(cart, added))
            {
                session.dropped.insert(added);
            }
        }
        let is_corrected = session.check_differences(cart, read, &shown, recorder);
        self.counts.corrected_count += u64::from(is_corrected);
        session.check_own_changes(cart, read, &shown, &mut self.counts, recorder);
    }
}

impl Session {
    /// Checks that the session accounts for every difference between what the store returned and
    /// what was shown. Returns whether there is one.
    fn check_differences(
        &self,
        cart: &mut Cart,
        read: ShownRead<'_>,
        shown: &BTreeSet<u32>,
        recorder: &mut Recorder<'_>,
    ) -> bool {
        let supplied = shown.iter().filter(|addition| !read.has_returned(cart, **addition));
        let hidden = read.returned.iter().filter(|addition| !shown.contains(addition));
        let differences: Vec<u32> = supplied.chain(hidden).copied().collect();
        for addition in &differences {
            let is_accounted_for = if shown.contains(addition) {
                // Guarantees: "Once a read has found an addition removed, the session no longer
                // supplies it, unless its client sends it again."
                self.changes.iter().any(|change| change.add == Some(*addition))
                    && !self.dropped.contains(addition)
            } else {
                self.changes.iter().any(|change| change.cancel.contains(addition))
            };
            if !is_accounted_for {
                read.misreported(cart, *addition, recorder);
            }
        }
        !differences.is_empty()
    }

    /// Checks that the session's additions were shown, and its removals were not.
    fn check_own_changes(
        &self,
        cart: &mut Cart,
        read: ShownRead<'_>,
        shown: &BTreeSet<u32>,
        counts: &mut ShownCounts,
        recorder: &mut Recorder<'_>,
    ) {
        let mut is_judged = false;
        let mut is_excused = false;
        let mut bytes = 0;
        for change in self.changes.iter().rev() {
            bytes += change.bytes as usize;
            // Guarantees: "it drops its oldest changes and says that it is truncated, and a read
            // may miss those"
            let is_dropped = read.shown.is_truncated && bytes > PROMISED_BYTES;
            // Guarantees: "it shows its addition until a read learns that another client has
            // removed it"
            let required =
                change.add.filter(|added| cart.additions[*added as usize].may_be_required());
            let removed = change.cancel.iter().map(|removed| (*removed, false));
            for (addition, must_show) in removed.chain(required.map(|added| (added, true))) {
                let is_seen = shown.contains(&addition) == must_show;
                if is_dropped || (must_show && read.may_have_forgotten(cart, addition)) {
                    is_excused |= !is_seen;
                    continue;
                }
                let is_being_removed =
                    must_show && !cart.additions[addition as usize].is_required();
                is_judged |= !is_being_removed;
                if is_seen {
                    continue;
                }
                let miss = Miss { promised: change.acknowledged, read: read.read.invoked };
                if is_being_removed {
                    cart.deferred.push(DeferredMiss { kind: None, addition, miss });
                } else {
                    cart.unseen(addition, miss, recorder);
                }
            }
        }
        counts.judged_count += u64::from(is_judged);
        counts.excused_count += u64::from(is_excused);
    }
}

impl ShownRead<'_> {
    fn has_returned(self, cart: &Cart, addition: u32) -> bool {
        cart.additions[addition as usize].returned_in == self.read.number
    }

    /// Returns whether the cart could have forgotten a removal of this addition. Ids are ordered as
    /// strings.
    ///
    /// Guarantees: "a session does not supply an addition at or below the reap floor"
    fn may_have_forgotten(self, cart: &Cart, addition: u32) -> bool {
        self.reap_floor.is_some_and(|floor| cart.add_id(addition) <= floor)
    }

    fn misreported(self, cart: &mut Cart, addition: u32, recorder: &mut Recorder<'_>) {
        if !std::mem::replace(&mut cart.additions[addition as usize].misreported, true) {
            recorder.record(Class::Misreported, addition, Moment::NEVER, self.read.invoked);
        }
    }
}

/// Checks the lines against the additions as their clients made them, and returns those additions.
///
/// Guarantees: "Its quantity is its largest live *setting* plus its plain additions."
fn check_lines(cart: &mut Cart, read: ShownRead<'_>, recorder: &mut Recorder<'_>) -> BTreeSet<u32> {
    let mut shown = BTreeSet::new();
    let mut lines = BTreeSet::new();
    for line in &read.shown.lines {
        let hash = line_hash(&line.sku, line.attributes.as_deref());
        let mut first = None;
        let mut largest_setting = 0;
        let mut added = 0;
        for add_id in &line.add_ids {
            let addition = cart.intern(add_id);
            let content = cart.additions[addition as usize].content;
            if !shown.insert(addition) || content.line != hash {
                read.misreported(cart, addition, recorder);
            }
            if content.is_setting {
                largest_setting = largest_setting.max(u64::from(content.quantity));
            } else {
                added += u64::from(content.quantity);
            }
            first.get_or_insert(addition);
        }
        let is_wrong = !lines.insert(hash) || line.quantity != largest_setting + added;
        if let Some(addition) = first.filter(|_| is_wrong) {
            read.misreported(cart, addition, recorder);
        }
    }
    shown
}

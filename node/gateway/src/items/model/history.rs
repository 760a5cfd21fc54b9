//! The history of one item: who wrote what after reading what, and hence which edits a copy of the
//! record must or may contain.

use std::collections::BTreeSet;

use super::{
    document::{Document, Item},
    edit::{Edit, Effect},
    sequential::Request,
};
use crate::expression::Step;

/// The attributes that requests write, beside [`TTL`].
pub(super) const ATTRIBUTES: [&str; 5] = ["a", "l", "m", "n", "s"];
/// The attribute that holds an item's expiry, in seconds.
pub(super) const TTL: &str = "ttl";
/// How long the marker of a `DeleteItem` stays, in seconds (rule G1).
pub(super) const DAY: u64 = 24 * 3_600;

/// Indexes of events or of edits.
pub(super) type Ids = BTreeSet<usize>;

/// A writer's clock.
#[derive(Clone, Copy, Debug)]
pub(super) struct Clock {
    pub(super) second: u64,
    pub(super) is_cluster_time: bool,
}

/// Everything that has happened to an item.
#[derive(Debug)]
pub(super) struct History {
    pub(super) has_sort_key: bool,
    pub(super) events: Vec<Event>,
    pub(super) edits: Vec<Stamped>,
}

/// An attempt of a write, a read or a sweep.
#[derive(Debug, Default)]
pub(super) struct Event {
    /// The write that it attempts. Retries share this number.
    write: Option<usize>,
    /// The events whose commits it read.
    read: Ids,
    /// Those, and the events that they read in turn.
    past: Ids,
    /// The events whose edits it has certainly read, and which are therefore stamped earlier.
    follows: Ids,
    /// The second that its clock showed.
    pub(super) second: u64,
    /// The least and the greatest second of its timestamp. They differ if it may have read an edit
    /// from its clock's future.
    pub(super) earliest: u64,
    pub(super) latest: u64,
    /// The edits in its commit.
    carries: View,
    /// The writes whose ids are in its commit. Stories are too short to reach the limit on them.
    remembers: Ids,
    /// Whether it may have been shown an item that follows an expired one.
    may_see_expiry: bool,
    /// The edits of its past that it is entitled to drop.
    may_drop: Ids,
    /// With a sort key: the numeric additions that it has read and overwritten.
    removes: Ids,
    replaces: Replaces,
}

/// Which of the cart entries that an event has read it must cancel.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
enum Replaces {
    #[default]
    Nothing,
    AllButNumbers,
    All,
}

/// An edit with its origin.
#[derive(Debug)]
pub(super) struct Stamped {
    pub(super) edit: Edit,
    pub(super) event: usize,
    pub(super) write: usize,
}

/// The edits of a copy of the record.
#[derive(Clone, Debug, Default)]
pub(super) struct View {
    /// The edits that must be in effect.
    pub(super) certain: Ids,
    /// Those, and the edits that may be.
    pub(super) possible: Ids,
}

impl Stamped {
    /// Returns whether both are the same edit, from the same or different attempts of a write.
    pub(super) fn is_same(&self, other: &Self) -> bool {
        self.write == other.write
            && self.edit.path == other.edit.path
            && self.edit.element() == other.edit.element()
    }

    /// Returns whether the edit can change an attribute.
    pub(super) fn concerns(&self, attribute: &str) -> bool {
        match self.edit.path.first() {
            Some(first) => matches!(first, Step::Key(name) if name == attribute),
            None => self.edit.effect != Effect::Create,
        }
    }

    /// Returns the expiry that the edit sets.
    pub(super) fn expiry(&self) -> Option<u64> {
        let mut item = Document::empty();
        self.edit.apply(&mut item);
        expiry(&item)
    }
}

/// Returns the second in which an item expires.
pub(super) fn expiry(item: &Document) -> Option<u64> {
    let Some(Document::Number(second)) = item.at(&[Step::Key(TTL.to_owned())]) else { return None };
    u64::try_from(*second).ok()
}

impl Event {
    /// Returns whether the event may treat an item that expires in this second as expired. Its
    /// change of the expiry is then no renewal.
    pub(super) fn may_follow_expiry(&self, second: u64) -> bool {
        self.may_see_expiry && second < self.latest
    }
}

impl Clock {
    /// Returns whether the cluster's time is known to have passed a second (rule G5).
    pub(super) fn has_passed(self, second: u64) -> bool {
        self.is_cluster_time && second < self.second
    }
}

impl History {
    pub(super) fn new(has_sort_key: bool) -> Self {
        Self { has_sort_key, events: Vec::new(), edits: Vec::new() }
    }

    /// Records a read that writes nothing to this item.
    pub(super) fn read(&mut self, read: &Ids, clock: Clock) {
        let event = self.event(read, &self.view(read), clock);
        self.events.push(event);
    }

    /// Lets the latest event's commit repeat what it has read, as retries and the cancellation of
    /// late attempts do.
    pub(super) fn allow_resending(&mut self) {
        let latest = self.events.len() - 1;
        self.events[latest].carries.possible = self.view(&self.events[latest].read).possible;
    }

    /// Returns whether a read lacks a commit that one of its commits had read. It can then see a
    /// write's number entry cancelled and its state entry live, which looks like a late attempt.
    pub(super) fn has_gaps(&self, read: &Ids) -> bool {
        self.with_past(read) != *read
    }

    /// Records a sweep, which alone may drop expired edits. If the item is missing, it may also
    /// drop removal markers that are a day old.
    pub(super) fn sweep(&mut self, read: &Ids, clock: Clock, is_missing: bool) {
        let view = self.view(read);
        let mut event = self.event(read, &view, clock);
        event.may_drop = self.maybe_expired(&event.past, &view, clock);
        for marker in view.possible.iter().map(|id| &self.edits[*id]) {
            let is_old = clock.has_passed(self.events[marker.event].earliest + DAY - 1);
            if is_missing && marker.edit.is_removal() && is_old {
                event.may_drop.extend(self.edits_of(&event.past, |other| {
                    marker.edit.overwrites(&other.edit) && !self.precedes(marker.event, other.event)
                }));
            }
        }
        if !event.may_drop.is_empty() {
            event.carries.possible = view.possible;
        }
        self.events.push(event);
    }

    /// Records an acknowledged attempt of a write that was shown the item `old`. The request is
    /// `None` for a retry that has recognized its id and would otherwise have been refused.
    pub(super) fn write(
        &mut self,
        read: &Ids,
        clock: Clock,
        write: usize,
        request: Option<&Request>,
        old: &Item,
    ) {
        let view = self.view(read);
        let mut event = self.event(read, &view, clock);
        let is_informed = self.may_know(read, write);
        let mut remembers = self.remembered(read);
        let is_remembered = remembers.contains(&write);
        if self.has_sort_key {
            remembers.retain(|other| *other == write);
        }
        remembers.extend((!is_informed).then_some(write));
        if self.has_sort_key && matches!(request, Some(Request::Delete)) {
            event.write = Some(write);
            event.remembers = remembers;
            if !is_remembered {
                event.may_drop = self.edits_of(&event.past, |_| true);
            }
            if !is_informed {
                event.replaces = Replaces::All;
            }
            return self.events.push(event);
        }
        let mut edits = request.map_or_else(Vec::new, |request| Edit::all_of(request, old));
        if self.must_know(read, write) {
            edits.clear();
        } else if edits.is_empty() {
            return self.events.push(event);
        }
        event.write = Some(write);
        event.remembers = remembers;
        event.carries = view;
        if self.has_sort_key {
            self.write_to_cart(&mut event, &edits);
        }
        // An update whose edits are all nested or removals need not outlive a deletion.
        let creates = edits.iter().any(|edit| edit.path.len() == 1 && !edit.is_removal());
        for edit in edits {
            let elements = self.elements_of_refill(&edit, &event.past);
            if !is_informed && elements.is_empty() && (creates || edit.effect != Effect::Create) {
                event.carries.certain.insert(self.edits.len());
            }
            for edit in [edit].into_iter().chain(elements) {
                event.carries.possible.insert(self.edits.len());
                self.edits.push(Stamped { edit, event: self.events.len(), write });
            }
        }
        self.events.push(event);
    }

    /// Returns the additions that may stand for a default that refills a set after deletions of its
    /// elements. Those deletions can be dropped later, and a default would then find the old set.
    /// The additions replace no value, which is all that rule G1 demands of a default.
    fn elements_of_refill(&self, edit: &Edit, past: &Ids) -> Vec<Edit> {
        let Effect::Default(Document::Set(set)) = &edit.effect else { return Vec::new() };
        let is_deletion = |Stamped { edit: other, .. }: &Stamped| {
            other.path == edit.path && other.element().is_some() && other.is_removal()
        };
        if self.edits_of(past, is_deletion).is_empty() {
            return Vec::new();
        }
        let effects =
            set.iter().cloned().map(|element| Effect::Element { element, is_added: true });
        effects.map(|effect| Edit { path: edit.path.clone(), effect }).collect()
    }

    /// Adds the rules of tables with a sort key to the event of a write.
    fn write_to_cart(&self, event: &mut Event, edits: &[Edit]) {
        // What it has read and overwritten may be gone, whichever attempt's timestamp counts.
        let overwritten = self.edits_of(&event.past, |other| {
            Some(other.write) != event.write
                && edits.iter().any(|edit| edit.overwrites(&other.edit))
        });
        let mut attempts = self.events.iter().filter(|other| other.write == event.write).peekable();
        if attempts.peek().is_none() {
            event.removes = &overwritten & &event.carries.certain;
            event.removes.retain(|id| self.edits[*id].edit.is_numeric());
            event.replaces = Replaces::AllButNumbers;
        }
        // A retry may send the entry of an earlier attempt again.
        event.carries.possible.extend(attempts.flat_map(|attempt| &attempt.carries.possible));
        event.carries.certain.retain(|id| !overwritten.contains(id));
        event.may_drop.extend(overwritten);
        // A numeric addition need not be anywhere but in the entry of its own write.
        event.carries.certain.retain(|id| {
            Some(self.edits[*id].write) == event.write || !self.edits[*id].edit.is_numeric()
        });
    }

    /// Returns the event of a read.
    fn event(&self, read: &Ids, view: &View, clock: Clock) -> Event {
        let past = self.with_past(read);
        let mut follows = Ids::new();
        for edit in view.certain.iter().map(|id| &self.edits[*id]) {
            if !self.is_ambiguous(edit.write, &past) {
                follows.insert(edit.event);
                follows.extend(&self.events[edit.event].follows);
            }
        }
        Event {
            earliest: follows
                .iter()
                .map(|id| self.events[*id].earliest)
                .fold(clock.second, u64::max),
            latest: past.iter().map(|id| self.events[*id].latest).fold(clock.second, u64::max),
            may_see_expiry: past.iter().any(|id| self.events[*id].may_see_expiry)
                || !self.maybe_expired(&past, view, clock).is_empty(),
            second: clock.second,
            read: read.clone(),
            past,
            follows,
            ..Event::default()
        }
    }

    /// Returns the edits of these events that an expiry may hide in a view (rule G5).
    fn maybe_expired(&self, events: &Ids, view: &View, clock: Clock) -> Ids {
        let mut expired = Ids::new();
        for setter in view.possible.iter().map(|id| &self.edits[*id]) {
            let Some(second) = setter.expiry().filter(|second| clock.has_passed(*second)) else {
                continue;
            };
            let is_replaced = view.certain.iter().map(|id| &self.edits[*id]).any(|other| {
                other.concerns(TTL)
                    && matches!(other.edit.effect, Effect::Overwrite(_))
                    && self.precedes(setter.event, other.event)
                    && !self.events[other.event].may_follow_expiry(second)
                    && !self.is_ambiguous(other.write, events)
            });
            if !is_replaced {
                expired.extend(self.edits_of(events, |edit| {
                    self.events[edit.event].earliest < second
                        || !self.precedes(setter.event, edit.event)
                }));
            }
        }
        if !self.has_sort_key {
            return expired;
        }
        // In a cart, the attempt that has expired may be the one that counts.
        self.edits_of(events, |edit| expired.iter().any(|id| self.edits[*id].is_same(edit)))
    }

    /// Returns the edits of the copy that has merged the commits of these events.
    pub(super) fn view(&self, state: &Ids) -> View {
        let past = self.with_past(state);
        let mut certain = Ids::new();
        for &carrier in state {
            let carried = self.events[carrier].carries.certain.iter();
            certain.extend(carried.filter(|edit| self.must_keep(carrier, **edit, &past)));
        }
        if !self.has_sort_key {
            return View { certain, possible: self.edits_of(&past, |_| true) };
        }
        // A copy that lacks something that an event read can also lack that event's cancellations.
        let complete =
            || state.iter().map(|id| &self.events[*id]).filter(|event| event.read.is_subset(state));
        let mut possible = certain.clone();
        for &carrier in state {
            let has_numbers = |edit: &Stamped| {
                Some(edit.write) == self.events[carrier].write && edit.edit.is_numeric()
            };
            let is_cancelled =
                complete().filter(|event| event.read.contains(&carrier)).any(|event| {
                    match event.replaces {
                        Replaces::Nothing => false,
                        Replaces::AllButNumbers => !self.edits.iter().any(has_numbers),
                        Replaces::All => true,
                    }
                });
            if !is_cancelled {
                possible.extend(&self.events[carrier].carries.possible);
            }
        }
        for removed in complete().flat_map(|event| &event.removes) {
            possible.retain(|id| !self.edits[*id].is_same(&self.edits[*removed]));
        }
        View { certain: &certain & &possible, possible }
    }

    /// Returns whether none of these events was entitled to drop an edit from a carrier's commit.
    fn must_keep(&self, carrier: usize, edit: usize, events: &Ids) -> bool {
        let mut droppers = events.iter().map(|id| &self.events[*id]);
        let Some(write) = self.events[carrier].write.filter(|of| self.is_ambiguous(*of, events))
        else {
            return !droppers.any(|by| by.past.contains(&carrier) && by.may_drop.contains(&edit));
        };
        // Cancelling one attempt of a write cancels all, and any one may stand for the others.
        let is_same = |id: &usize| self.edits[*id].is_same(&self.edits[edit]);
        // An attempt that has read a value makes no default for it.
        let makes_it = |attempt: &usize| {
            let own = self.edits_of(&Ids::from([*attempt]), |other| other.write == write);
            own.is_empty() || own.iter().any(is_same)
        };
        self.edits[edit].write == write
            && events.iter().all(makes_it)
            && !droppers.any(|by| by.may_drop.iter().any(is_same))
    }

    /// Returns whether a write has several attempts in a cart, of which any one may count.
    fn is_ambiguous(&self, write: usize, events: &Ids) -> bool {
        let attempts = events.iter().filter(|id| self.events[**id].write == Some(write));
        self.has_sort_key && attempts.count() > 1
    }

    /// Returns whether a retry may find its id in a state.
    pub(super) fn may_know(&self, state: &Ids, write: usize) -> bool {
        self.with_past(state).iter().any(|id| self.events[*id].write == Some(write))
    }

    /// Returns the writes whose ids a state must contain. Only a sweep of a register drops ids.
    fn remembered(&self, state: &Ids) -> Ids {
        let past = self.with_past(state);
        let may_be_swept = |carrier: &usize| {
            let mut events = past.iter().map(|id| &self.events[*id]);
            !self.has_sort_key
                && events.any(|by| !by.may_drop.is_empty() && by.past.contains(carrier))
        };
        let carriers = state.iter().filter(|carrier| !may_be_swept(carrier));
        carriers.flat_map(|id| &self.events[*id].remembers).copied().collect()
    }

    /// Returns whether a retry must find its id in a state: the id is remembered, or the state has
    /// one of its edits that cannot be overwritten.
    pub(super) fn must_know(&self, state: &Ids, write: usize) -> bool {
        if self.remembered(state).contains(&write) {
            return true;
        }
        let view = self.view(state);
        let is_safe = |own: &Stamped| {
            !view.possible.iter().map(|id| &self.edits[*id]).any(|other| {
                other.write != write
                    && other.edit.overwrites(&own.edit)
                    && !self.precedes(other.event, own.event)
            })
        };
        let own = view.certain.iter().map(|id| &self.edits[*id]).filter(|edit| edit.write == write);
        own.filter(|own| own.edit.effect != Effect::Create).any(is_safe)
    }

    /// Returns whether one event's timestamp is certainly less than another's.
    pub(super) fn precedes(&self, earlier: usize, later: usize) -> bool {
        self.events[later].follows.contains(&earlier)
            || self.events[earlier].latest < self.events[later].earliest
    }

    /// Returns whether two events differ and neither has the other in its past.
    pub(super) fn are_concurrent(&self, one: usize, other: usize) -> bool {
        one != other && !self.events[one.max(other)].past.contains(&one.min(other))
    }

    /// Checks that no addition has lost the map that contains it, unless that map may have been
    /// overwritten or may have expired. The replay alone would skip such an addition.
    pub(super) fn check_parents(&self, view: &View, item: &Item) -> Result<(), String> {
        let possible = || view.possible.iter().map(|id| &self.edits[*id]);
        let certain = view.certain.iter().map(|id| &self.edits[*id]);
        for addition in certain.filter(|edit| edit.edit.is_addition()) {
            let is_excused = possible().any(|other| {
                other.expiry().is_some()
                    || other.edit.overwrites(&addition.edit)
                        && !self.events[addition.event].follows.contains(&other.event)
            });
            let path = &addition.edit.path;
            if !is_excused && !item.as_ref().is_some_and(|item| item.has_parent_of(path)) {
                return Err(format!("w{}'s addition is lost with its parent", addition.write));
            }
        }
        Ok(())
    }

    /// Checks that an attribute to which one of these events has assigned a value still has one,
    /// unless something may have removed it. The replay alone would let a write drop the old value,
    /// and then not count because another of its attempts does.
    pub(super) fn check_assignments(&self, state: &Ids, item: &Item) -> Result<(), String> {
        let past = self.with_past(state);
        let is_deleted = past.iter().any(|id| self.events[*id].replaces == Replaces::All);
        if is_deleted || !self.edits_of(&past, |edit| edit.expiry().is_some()).is_empty() {
            return Ok(());
        }
        let is_assignment = |edit: &Stamped, name: &str| {
            let mut item = Document::empty();
            edit.edit.apply(&mut item);
            matches!(edit.edit.effect, Effect::Overwrite(_))
                && item.at(&[Step::Key(name.to_owned())]).is_some()
        };
        for name in ATTRIBUTES {
            let mut carried = state.iter().flat_map(|id| &self.events[*id].carries.certain);
            let is_assigned = carried.any(|id| is_assignment(&self.edits[*id], name));
            let may_remove = |edit: &Stamped| {
                edit.concerns(name)
                    && edit.edit.path.len() <= 1
                    && (edit.edit.is_removal()
                        || edit.edit.path.is_empty() && !is_assignment(edit, name))
            };
            let value = item.as_ref().and_then(|item| item.at(&[Step::Key(name.to_owned())]));
            if is_assigned && value.is_none() && self.edits_of(&past, may_remove).is_empty() {
                return Err(format!("the attribute {name} is lost, though nothing removes it"));
            }
        }
        Ok(())
    }

    /// Lists the edits of a view, for the report of a violation.
    pub(super) fn describe(&self, view: &View) -> String {
        let line = |id: &usize| {
            let Stamped { edit, event, write } = &self.edits[*id];
            let Event { earliest, latest, .. } = self.events[*event];
            let need = if view.certain.contains(id) { "required" } else { "optional" };
            format!("  w{write}, stamped in seconds {earliest}..={latest}, {need}: {edit}")
        };
        view.possible.iter().map(line).collect::<Vec<_>>().join("\n")
    }

    fn with_past(&self, events: &Ids) -> Ids {
        events.iter().flat_map(|id| &self.events[*id].past).chain(events).copied().collect()
    }

    fn edits_of(&self, events: &Ids, is_wanted: impl Fn(&Stamped) -> bool) -> Ids {
        let edits = self.edits.iter().enumerate();
        let edits = edits.filter(|(_, edit)| events.contains(&edit.event) && is_wanted(edit));
        edits.map(|(id, _)| id).collect()
    }
}

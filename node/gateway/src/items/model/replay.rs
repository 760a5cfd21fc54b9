//! Replay: the search for an order of a copy's edits that explains the item it shows.
//!
//! The rules leave some freedom: equal clocks allow several orders, and a write that changes
//! an expiry after it has passed may or may not renew the item. An item is correct if any of the
//! permitted choices yields it.

use std::collections::BTreeSet;

use super::{
    document::{Document, Item},
    edit::Effect,
    history::{ATTRIBUTES, Clock, History, Ids, Stamped, TTL, View, expiry},
};
use crate::expression::Step;

/// Returns whether a copy with these edits may show this item.
pub(super) fn explains(history: &History, view: &View, clock: Clock, item: &Item) -> bool {
    if let Some(Document::Map(attributes)) = item
        && attributes.keys().any(|name| name != TTL && !ATTRIBUTES.contains(&name.as_str()))
    {
        return false;
    }
    let events: Ids = view.possible.iter().map(|id| history.edits[*id].event).collect();
    any_order(history, &mut Vec::new(), &events, &|order| {
        Replay { history, view, order }.explains(clock, item)
    })
}

/// Returns whether `test` accepts some timestamp order that consists of `order` and then `rest`.
fn any_order(
    history: &History,
    order: &mut Vec<usize>,
    rest: &Ids,
    test: &impl Fn(&[usize]) -> bool,
) -> bool {
    if rest.is_empty() {
        return test(order);
    }
    let is_first = |next: &&usize| !rest.iter().any(|other| history.precedes(*other, **next));
    rest.iter().filter(is_first).any(|&next| {
        order.push(next);
        let is_found = any_order(history, order, &(rest - &Ids::from([next])), test);
        order.pop();
        is_found
    })
}

/// The edits of a copy in one order.
struct Replay<'a> {
    history: &'a History,
    view: &'a View,
    /// Events, by timestamp.
    order: &'a [usize],
}

/// Edits in the order of their replay, each with the position of its event.
type Edits<'a> = Vec<(usize, &'a Stamped)>;

impl<'a> Replay<'a> {
    fn explains(&self, clock: Clock, item: &Item) -> bool {
        let shown = item.clone().unwrap_or_else(Document::empty);
        // Given the position of the first unexpired event, the attributes are independent.
        let mut starts = BTreeSet::new();
        for edits in self.selections(|edit| edit.concerns(TTL)) {
            self.find_starts(&edits, 0, clock, expiry(&shown), &mut starts);
        }
        starts.into_iter().any(|start| {
            self.explains_existence(start, item.is_some())
                && ATTRIBUTES.iter().all(|name| self.explains_attribute(start, name, &shown))
        })
    }

    /// Collects the positions from `start` on at which the unexpired events may begin, if the item
    /// is then left with the expiry `shown` (rule G5).
    fn find_starts(
        &self,
        edits: &Edits,
        start: usize,
        clock: Clock,
        shown: Option<u64>,
        starts: &mut BTreeSet<usize>,
    ) {
        let mut item = Document::empty();
        let mut setter = start;
        let event = |id: &usize| &self.history.events[*id];
        // The expiries that may have ended the item, each with the position that set it.
        let mut ends = Vec::new();
        for (position, stamped) in edits.iter().filter(|(at, _)| *at >= start) {
            if expiry(&item).is_none() || matches!(stamped.edit.effect, Effect::Overwrite(_)) {
                let missed =
                    expiry(&item).filter(|at| event(&stamped.event).may_follow_expiry(*at));
                ends.extend(missed.map(|second| (setter, second)));
                setter = *position;
            }
            stamped.edit.apply(&mut item);
        }
        match expiry(&item).filter(|second| clock.has_passed(*second)) {
            Some(second) => ends.push((setter, second)),
            None => starts.extend((expiry(&item) == shown).then_some(start)),
        }
        for (setter, second) in ends {
            for next in setter + 1..=self.order.len() {
                if self.order[setter + 1..next].iter().all(|id| event(id).earliest < second)
                    && self.order[next..].iter().all(|id| event(id).latest > second)
                {
                    self.find_starts(edits, next, clock, shown, starts);
                }
            }
        }
    }

    fn explains_existence(&self, start: usize, exists: bool) -> bool {
        self.selections(|edit| edit.edit.path.is_empty()).any(|edits| {
            let last = edits.last().filter(|(position, _)| *position >= start);
            last.is_some_and(|(_, last)| !last.edit.is_removal()) == exists
        })
    }

    fn explains_attribute(&self, start: usize, name: &str, shown: &Document) -> bool {
        let path = [Step::Key(name.to_owned())];
        self.selections(|edit| edit.concerns(name)).any(|edits| {
            let edits = edits.iter().filter(|(position, _)| *position >= start);
            let mut edits: Vec<&Stamped> = edits.map(|(_, edit)| *edit).collect();
            if self.history.has_sort_key {
                edits = with_numbers_after_overwrites(&edits);
            }
            let mut item = Document::empty();
            edits.iter().for_each(|edit| edit.edit.apply(&mut item));
            item.at(&path) == shown.at(&path)
        })
    }

    /// Returns the permitted choices among the wanted edits: each edit at most once, from one
    /// attempt of its write, and each certain edit exactly once.
    fn selections(
        &self,
        is_wanted: impl Fn(&Stamped) -> bool,
    ) -> impl Iterator<Item = Edits<'a>> + 'a {
        let history = self.history;
        let wanted = self.view.possible.iter().filter(|id| is_wanted(&history.edits[**id]));
        let position = |id: usize| self.order.iter().position(|at| *at == history.edits[id].event);
        let mut wanted: Vec<(usize, usize)> =
            wanted.map(|&id| (position(id).expect("every event is in the order"), id)).collect();
        wanted.sort_unstable();
        // A later edit of the same set element may drop an earlier one (rule G1). That changes the
        // value only if a concurrent default or an edit of another type lies between them.
        let mut certain = self.view.certain.clone();
        // For each edit that only optional ones may drop: itself and those. One must be chosen.
        let mut alternatives: Vec<Ids> = Vec::new();
        for (at, (_, id)) in wanted.iter().enumerate() {
            let drops = |other: &usize| {
                let other = &history.edits[*other].edit;
                other.element().is_some() && other.overwrites(&history.edits[*id].edit)
            };
            let later: Ids = wanted[at + 1..].iter().map(|(_, id)| *id).filter(drops).collect();
            if !later.is_empty() && certain.remove(id) && later.is_disjoint(&certain) {
                let is_same = |other: &usize| history.edits[*other].is_same(&history.edits[*id]);
                let attempts = wanted.iter().map(|(_, id)| *id).filter(is_same);
                alternatives.push(attempts.chain(later).collect());
            }
        }
        let mut choices: Vec<Vec<Option<(usize, usize)>>> = Vec::new();
        while let Some(&(_, first)) = wanted.first() {
            let is_same =
                |(_, id): &mut (_, usize)| history.edits[*id].is_same(&history.edits[first]);
            let attempts: Vec<_> = wanted.extract_if(.., is_same).map(Some).collect();
            let is_certain =
                |attempt: &Option<(_, _)>| attempt.is_some_and(|(_, id)| certain.contains(&id));
            choices.push(match attempts.iter().rposition(is_certain) {
                None => [attempts, vec![None]].concat(),
                Some(_) if history.has_sort_key => attempts,
                // Additions to a map all count, so the default that made it may stay before them.
                Some(_) if matches!(history.edits[first].edit.effect, Effect::Default(_)) => {
                    attempts
                }
                // Of two edits with one id, the later timestamp stays.
                Some(latest) => attempts[latest..].to_vec(),
            });
        }
        (0..choices.iter().map(Vec::len).product()).filter_map(move |mut number: usize| {
            let mut chosen = Vec::new();
            for choice in &choices {
                chosen.extend(choice[number % choice.len()]);
                number /= choice.len();
            }
            chosen.sort_unstable();
            let is_met = |ids: &Ids| chosen.iter().any(|(_, id)| ids.contains(id));
            let edits = chosen.iter().map(|&(position, id)| (position, &history.edits[id]));
            alternatives.iter().all(is_met).then(|| edits.collect())
        })
    }
}

/// Moves each numeric addition behind the last overwrite of its path. With a sort key, only a write
/// that has read the addition removes it, and then the view does not contain it (rule G1).
fn with_numbers_after_overwrites<'a>(edits: &[&'a Stamped]) -> Vec<&'a Stamped> {
    let place = |index: usize| {
        let edit = &edits[index].edit;
        let last = edits.iter().rposition(|other| other.edit.overwrites(edit));
        (last.filter(|_| edit.is_numeric()).unwrap_or(0).max(index), edit.is_numeric(), index)
    };
    let mut indexes: Vec<usize> = (0..edits.len()).collect();
    indexes.sort_by_key(|index| place(*index));
    indexes.into_iter().map(|index| edits[index]).collect()
}

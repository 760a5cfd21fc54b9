//! Witnesses: situations that the stories must reach, or else the properties would hold vacuously.

use super::{
    document::Item,
    edit::Effect,
    history::{Clock, History, Stamped, View},
    sequential::Failure,
};

/// A situation in which a rule matters.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) enum Witness {
    ThreeSiblings,
    /// Two additions to one path that did not read each other must both count.
    ConcurrentNumbers,
    ConcurrentAppends,
    ConcurrentElements,
    ConcurrentNestedAdditions,
    /// An addition and an overwrite of its path did not read each other.
    AdditionAgainstOverwrite,
    /// A write read an edit from its clock's future.
    SlowClock,
    /// A retry must recognize its id.
    KnownRetry,
    /// Two attempts of an addition did not read each other.
    BlindRetry,
    /// An item exists although an expiry that was set on it has passed.
    OutlivedExpiry,
    SweptItem,
    SweepCommitted,
    MovedAboveFloor,
    NeededOwners,
    Refused(Failure),
}

impl Witness {
    pub(super) const ALL: [Self; 17] = [
        Self::ThreeSiblings,
        Self::ConcurrentNumbers,
        Self::ConcurrentAppends,
        Self::ConcurrentElements,
        Self::ConcurrentNestedAdditions,
        Self::AdditionAgainstOverwrite,
        Self::SlowClock,
        Self::KnownRetry,
        Self::BlindRetry,
        Self::OutlivedExpiry,
        Self::SweptItem,
        Self::SweepCommitted,
        Self::MovedAboveFloor,
        Self::NeededOwners,
        Self::Refused(Failure::MissingOperand),
        Self::Refused(Failure::InvalidPath),
        Self::Refused(Failure::WrongType),
    ];

    /// Returns whether the situation can arise in a table with or without a sort key.
    pub(super) fn applies(self, has_sort_key: bool) -> bool {
        self != if has_sort_key { Self::ThreeSiblings } else { Self::MovedAboveFloor }
    }

    /// Returns the situations among the edits that a copy must contain.
    pub(super) fn in_view(history: &History, view: &View, clock: Clock, item: &Item) -> Vec<Self> {
        let certain: Vec<&Stamped> = view.certain.iter().map(|id| &history.edits[*id]).collect();
        let mut found = Vec::new();
        for one in &certain {
            let event = &history.events[one.event];
            found.extend((event.earliest > event.second).then_some(Self::SlowClock));
            if item.is_some() && one.expiry().is_some_and(|second| clock.has_passed(second)) {
                found.push(Self::OutlivedExpiry);
            }
            let concurrent =
                certain.iter().filter(|of| history.are_concurrent(one.event, of.event));
            for other in concurrent.filter(|_| one.edit.is_addition()) {
                if one.is_same(other) {
                    found.push(Self::BlindRetry);
                } else if other.edit.is_addition() && other.edit.path == one.edit.path {
                    found.push(match one.edit.effect {
                        _ if one.edit.path.len() > 1 => Self::ConcurrentNestedAdditions,
                        Effect::Add { .. } => Self::ConcurrentNumbers,
                        Effect::Extend { .. } => Self::ConcurrentAppends,
                        Effect::Element { .. } => Self::ConcurrentElements,
                        Effect::Create | Effect::Overwrite(_) | Effect::Default(_) => continue,
                    });
                } else if other.edit.overwrites(&one.edit) {
                    found.push(Self::AdditionAgainstOverwrite);
                }
            }
        }
        found
    }
}

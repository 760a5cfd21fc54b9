//! Coverage: which kinds of objects reached a replica by which mechanism, and after which events.
//!
//! A protocol change that breaks one combination passes every preset that lacks that combination.
//! Combinations are therefore recorded while presets are checked, and a test fails when the quick
//! presets lose one.

use std::fmt::{self, Write as _};

use cartwheel_protocol::Way;

use self::late::Late;
pub use self::late::Overtaken;

mod late;

/// The kinds of objects.
pub const KINDS: [&str; 4] = ["register", "last write wins", "cart", "cart with cancellations"];

/// The ways in which copies come and go.
pub const WAYS: [&str; 8] = [
    "replicated",
    "hinted",
    "handed off",
    "repaired",
    "exchanged by trees",
    "caught up",
    "mended",
    "reaped",
];

/// What may have happened since the start.
pub const EVENTS: [&str; 5] =
    ["crash", "lost disk or record", "view change", "retry elsewhere", "second writer"];

/// The combinations that were seen.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Coverage {
    /// By way and kind: the events, as bits above the first one, which says that it was seen.
    seen: [[u8; KINDS.len()]; WAYS.len()],
    late: Late,
}

/// A combination of values of two columns.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct Cell(pub &'static str, pub &'static str);

/// The combinations that cannot occur, or that no preset shows, each with the reason.
const EXCEPTIONS: &[(Cell, &str)] = &[
    (Cell("register", "retry elsewhere"), "a put is never sent twice (rule F1)"),
    (Cell("last write wins", "retry elsewhere"), "a put is never sent twice (rule F1)"),
    (Cell("cart", "reaped"), "of a cart only what was cancelled goes"),
    (
        Cell("the barrier of merged pages", "a reap round"),
        "a change waits for these barriers, and rounds wait for the change (rule L3)",
    ),
];

impl Coverage {
    /// Adds what was seen elsewhere.
    pub fn add(&mut self, other: &Self) {
        for (mine, others) in self.seen.iter_mut().zip(&other.seen) {
            mine.iter_mut().zip(others).for_each(|(mine, other)| *mine |= other);
        }
        self.late.add(&other.late);
    }

    /// Notes that an object went this way, by its number in [`WAYS`], after these events.
    pub(crate) fn note(&mut self, way: usize, kind: usize, events: u8) {
        self.seen[way][kind] |= events << 1 | 1;
    }

    /// Notes that a node has come to a newer view before this reached it.
    pub(crate) fn note_late(&mut self, overtaken: Overtaken) {
        self.late.note(overtaken);
    }

    /// The combinations that were not seen, without those that cannot be.
    pub fn missing(&self) -> Vec<Cell> {
        let is_excepted = |cell: &Cell| EXCEPTIONS.iter().any(|(known, _)| known == cell);
        self.cells()
            .filter(|(cell, seen)| !seen && !is_excepted(cell))
            .map(|(cell, _)| cell)
            .collect()
    }

    /// The combinations that were seen.
    pub fn covered(&self) -> Vec<Cell> {
        self.cells().filter(|(_, seen)| *seen).map(|(cell, _)| cell).collect()
    }

    /// The exceptions that were seen all the same.
    pub fn needless_exceptions(&self) -> Vec<Cell> {
        let excepted = EXCEPTIONS.iter().map(|(cell, _)| *cell);
        excepted.filter(|cell| self.cells().any(|(known, seen)| seen && known == *cell)).collect()
    }

    /// Every combination of two columns, and whether it was seen.
    fn cells(&self) -> impl Iterator<Item = (Cell, bool)> {
        let seen = self.seen;
        let any = move |way: Option<usize>, kind: Option<usize>, bit: usize| {
            let ways = (0..WAYS.len()).filter(move |at| way.is_none_or(|way| way == *at));
            let kinds =
                move || (0..KINDS.len()).filter(move |at| kind.is_none_or(|kind| kind == *at));
            ways.flat_map(|way| kinds().map(move |kind| (way, kind)))
                .any(|(way, kind)| seen[way][kind] >> bit & 1 == 1)
        };
        let mut cells = Vec::new();
        for (kind, kind_name) in KINDS.iter().enumerate() {
            for (way, way_name) in WAYS.iter().enumerate() {
                cells.push((Cell(kind_name, way_name), any(Some(way), Some(kind), 0)));
            }
            for (event, event_name) in EVENTS.iter().enumerate() {
                cells.push((Cell(kind_name, event_name), any(None, Some(kind), event + 1)));
            }
        }
        for (way, way_name) in WAYS.iter().enumerate() {
            for (event, event_name) in EVENTS.iter().enumerate() {
                cells.push((Cell(way_name, event_name), any(Some(way), None, event + 1)));
            }
        }
        cells.into_iter().chain(self.late.cells())
    }
}

impl fmt::Display for Coverage {
    /// One line for each combination that is missing, and how many are there.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let all = self.cells().count();
        let missing = self.missing();
        let seen = self.cells().filter(|(_, seen)| *seen).count();
        write!(f, "{seen} of {all} combinations of object, way and event are covered")?;
        missing.iter().try_for_each(|cell| write!(f, "\n  missing: {cell}"))?;
        f.write_char('\n')?;
        EXCEPTIONS.iter().try_for_each(|(cell, why)| writeln!(f, "  {cell}: {why}"))
    }
}

impl fmt::Display for Cell {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} × {}", self.0, self.1)
    }
}

/// The number of a way in [`WAYS`].
pub(crate) const fn way(way: Way) -> usize {
    match way {
        Way::Replicated => 0,
        Way::Hinted => 1,
        Way::HandedOff => 2,
        Way::Repaired => 3,
        Way::Exchanged => 4,
        Way::CaughtUp => 5,
        Way::Mended => 6,
    }
}

/// The number of the way in which copies go.
pub(crate) const REAPED: usize = 7;

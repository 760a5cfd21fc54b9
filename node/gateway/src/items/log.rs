//! Edit logs: merging, compaction and encoding (rule G1).
//!
//! Compaction drops an edit, or a part of it, only because of one later edit, and whatever drops
//! that later edit drops the earlier one too. Merging is therefore commutative, idempotent and
//! associative. The one exception is the bound on *removal markers*, the edits of `REMOVE` and
//! `DELETE`: once a marker is dropped, a stale copy can bring back what it removed.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
};

use super::edit::{Action, Edit, Stamp};
use crate::{
    error::{ApiError, Kind, Result},
    expression::Step,
    mutants::Mutant,
    value::{Attributes, Scalar, Value},
};

/// The number of removal markers that a log keeps, beside those that its own values need.
pub(super) const MAX_MARKERS: usize = 2_048;

/// The edits of one item.
#[derive(Clone, Debug, Default)]
pub(super) struct Log {
    /// The item's key attributes, which no edit repeats.
    pub(super) key: Attributes,
    /// The edits, in their [order of replay](Edit::order).
    pub(super) edits: Vec<Edit>,
}

/// The JSON form of a log: `[key, [[timestamp, id, [[path, action], …]], …]]`. A register also
/// lists recent writes that have no edit left, which readers of wire version 1 skip.
type Encoded<Key, Path, Action> = (Key, Vec<(u64, u64, Vec<(Path, Action)>)>);

/// What the later edits of a log do at one path, and below it.
#[derive(Default)]
struct Later {
    is_overwritten: bool,
    is_created: bool,
    /// The set elements that they add or delete.
    elements: BTreeSet<Scalar>,
    /// The timestamps of their overwrites [after an expiry](Action::AfterExpiry).
    overwritten_after: BTreeSet<u64>,
    members: BTreeMap<String, Self>,
}

impl Log {
    /// Decodes a log.
    pub(super) fn decode(bytes: &[u8]) -> Result<Self> {
        Self::decode_with_stamps(bytes, drop)
    }

    /// Decodes a log, and calls `on_stamp` for each write that it lists, with or without edits.
    pub(super) fn decode_with_stamps(
        bytes: &[u8],
        mut on_stamp: impl FnMut(Stamp),
    ) -> Result<Self> {
        let (key, writes): Encoded<Attributes, Vec<Step>, Action> =
            serde_json::from_slice(bytes).map_err(|error| not_an_item(&error.to_string()))?;
        let edits = writes.into_iter().flat_map(|(micros, id, edits)| {
            let stamp = Stamp { micros, id };
            on_stamp(stamp);
            edits.into_iter().map(move |(path, action)| Edit { stamp, path, action })
        });
        Ok(Self { key, edits: edits.collect() })
    }

    /// Merges logs of the same item, and compacts the result.
    pub(super) fn merge(logs: Vec<Self>) -> Self {
        let union = logs.into_iter().reduce(|mut union, log| {
            union.edits.extend(log.edits);
            union
        });
        let mut union = union.unwrap_or_default();
        union.compact();
        union
    }

    /// Sorts the edits, and drops those that later ones make irrelevant.
    pub(super) fn compact(&mut self) {
        if self.edits.len() <= 1 {
            return;
        }
        self.edits.sort_by(Edit::order);
        self.edits.dedup_by(|copy, kept| {
            let is_copy = copy.order(kept).is_eq();
            // Compaction may have removed more from one copy of an edit than from the other.
            if is_copy && copy != kept && rank_of_copy(copy) < rank_of_copy(kept) {
                mem::swap(copy, kept);
            }
            is_copy
        });
        let mut later = Later::default();
        let mut counted = BTreeSet::new();
        self.edits.reverse();
        self.edits.retain_mut(|edit| {
            let is_earlier_attempt = edit.is_cumulative()
                && !counted.insert((edit.stamp.id, edit.path.clone()))
                && !Mutant::RetryCountsTwice.is_on();
            !is_earlier_attempt && later.admit(edit)
        });
        self.edits.reverse();
        self.limit_markers(if Mutant::DropsNeededMarker.is_on() { 0 } else { MAX_MARKERS });
    }

    /// Calls `encode` until it succeeds, dropping the older half of the removal markers after each
    /// failure. Returns `None` if it still fails without markers.
    pub(super) fn shrink_to_fit<T>(&mut self, encode: impl Fn(&Self) -> Option<T>) -> Option<T> {
        let mut limit = self.edits.iter().map(marker_count).sum::<usize>().min(MAX_MARKERS);
        loop {
            let encoded = encode(self);
            if encoded.is_some() || limit == 0 {
                return encoded;
            }
            limit /= 2;
            self.limit_markers(limit);
        }
    }

    /// Keeps the newest `limit` removal markers, and those of set elements that a value in the log
    /// contains. Compaction has already taken removed map members out of those values.
    fn limit_markers(&mut self, limit: usize) {
        if self.edits.iter().map(marker_count).sum::<usize>() <= limit {
            return;
        }
        let mut values: BTreeMap<&[Step], Vec<&Edit>> = BTreeMap::new();
        for edit in &self.edits {
            if edit.provides(&edit.path, |_| true) {
                values.entry(&edit.path).or_default().push(edit);
            }
        }
        let is_needed = |marker: &Edit, element: &Scalar| {
            let prefixes = (0..=marker.path.len()).map(|length| &marker.path[..length]);
            let mut values = prefixes.filter_map(|prefix| values.get(prefix)).flatten();
            !Mutant::DropsNeededMarker.is_on()
                && values.any(|edit| edit.provides(&marker.path, |set| set.has_element(element)))
        };
        let mut optional = Vec::new();
        for (at, marker) in self.edits.iter().enumerate().filter(|(_, edit)| marker_count(edit) > 0)
        {
            if let Action::Delete(set) = &marker.action {
                let elements = set.elements().into_iter();
                let elements = elements.filter(|element| !is_needed(marker, element));
                optional.extend(elements.map(|element| (at, Some(element))));
            } else {
                optional.push((at, None));
            }
        }
        optional.truncate(optional.len().saturating_sub(limit));
        let dropped = BTreeSet::from_iter(optional);
        let edits = mem::take(&mut self.edits).into_iter().enumerate();
        let kept = edits.filter_map(|(at, mut edit)| {
            let is_kept = if let Action::Delete(set) = &mut edit.action {
                set.retain_elements(|element| !dropped.contains(&(at, Some(element))))
            } else {
                !dropped.contains(&(at, None))
            };
            is_kept.then_some(edit)
        });
        self.edits = kept.collect();
    }

    /// Encodes the log as JSON.
    pub(super) fn encode(&self) -> String {
        encode(&self.key, &self.edits)
    }

    /// Encodes the log as several logs of at most `max_bytes` each, whose merge is this log.
    /// Returns `None` if a single edit is too large.
    pub(super) fn encode_in_parts(&self, max_bytes: usize) -> Option<Vec<String>> {
        let whole = self.encode();
        if whole.len() <= max_bytes {
            return Some(vec![whole]);
        }
        let no_key = Attributes::new();
        let room = max_bytes.checked_sub(encode(&self.key, &[]).len())?;
        let mut parts = Vec::new();
        let mut start = 0;
        let mut used = 0;
        for at in 0..self.edits.len() {
            // An upper bound: edits of one write share their stamp.
            let bytes = encode(&no_key, &self.edits[at..=at]).len();
            if used + bytes > room && at > start {
                parts.push(encode(&self.key, &self.edits[start..at]));
                start = at;
                used = 0;
            }
            used += bytes;
        }
        parts.push(encode(&self.key, &self.edits[start..]));
        parts.iter().all(|part| part.len() <= max_bytes).then_some(parts)
    }
}

impl Later {
    /// Takes the edits of a log from the last to the first. Removes from `edit` what later edits
    /// make irrelevant, records its own effect, and returns whether anything is left of it.
    fn admit(&mut self, edit: &mut Edit) -> bool {
        let mut node = self;
        for step in &edit.path {
            if node.is_overwritten {
                return false;
            }
            let Step::Key(name) = step else { return true };
            node = node.members.entry(name.clone()).or_default();
        }
        if node.is_overwritten {
            return false;
        }
        match &mut edit.action {
            Action::Create => return !mem::replace(&mut node.is_created, true),
            Action::Set(value) => {
                node.strip(value);
                node.is_overwritten = true;
            }
            Action::Remove => node.is_overwritten = true,
            Action::Default(value) => node.strip(value),
            Action::Insert(set) | Action::Delete(set) => {
                return set.retain_elements(|element| node.elements.insert(element));
            }
            Action::AfterExpiry(micros, action) => {
                if matches!(**action, Action::Set(_) | Action::Remove) {
                    return node.overwritten_after.insert(*micros);
                }
                return !node.overwritten_after.contains(micros);
            }
            Action::Add { .. } | Action::Append { .. } => {}
        }
        true
    }

    /// Removes the map members that later edits overwrite, so that a log does not store both.
    fn strip(&self, value: &mut Value) {
        let Value::M(map) = value else { return };
        map.retain(|name, member| {
            let Some(later) = self.members.get(name) else { return true };
            later.strip(member);
            !later.is_overwritten
        });
    }
}

/// Encodes edits as a log.
pub(super) fn encode(key: &Attributes, edits: &[Edit]) -> String {
    encode_with_stamps(key, edits, &[])
}

/// Encodes edits as a log that also lists the writes with these stamps.
pub(super) fn encode_with_stamps(key: &Attributes, edits: &[Edit], stamps: &[Stamp]) -> String {
    let overwritten = stamps
        .iter()
        .filter(|stamp| edits.binary_search_by_key(*stamp, |edit| edit.stamp).is_err())
        .map(|stamp| (stamp.micros, stamp.id, Vec::new()));
    let writes = edits.chunk_by(|left, right| left.stamp == right.stamp).map(|write| {
        let Stamp { micros, id } = write[0].stamp;
        (micros, id, write.iter().map(|edit| (&edit.path, &edit.action)).collect())
    });
    let encoded: Encoded<_, _, _> = (key, overwritten.chain(writes).collect());
    serde_json::to_string(&encoded).expect("all map keys in a log are strings")
}

/// Returns the error for a record that no gateway wrote.
pub(super) fn not_an_item(why: &str) -> ApiError {
    ApiError::new(Kind::Undecodable, format!("A record of the table is not an item: {why}"))
}

/// Returns the number of removal markers in an edit. That of `DeleteItem` is left to the sweep.
fn marker_count(edit: &Edit) -> usize {
    let is_marker = matches!(edit.action, Action::Remove | Action::Delete(_));
    if !is_marker || edit.is_indexed() || edit.path.is_empty() {
        return 0;
    }
    if let Action::Delete(set) = &edit.action { set.set_len() } else { 1 }
}

/// Orders the copies of one edit, the smallest first.
fn rank_of_copy(edit: &Edit) -> (usize, String) {
    let encoded = encode(&Attributes::new(), std::slice::from_ref(edit));
    (encoded.len(), encoded)
}

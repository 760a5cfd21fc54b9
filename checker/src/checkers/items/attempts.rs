//! Late attempts: one that has read the id of its write must change nothing (rule G1).

use std::collections::BTreeMap;

use super::{
    Request, Write,
    timeline::{Operation, Timeline},
};

/// The number of an item's latest writes whose ids every table keeps.
const REMEMBERED_WRITES: usize = 64;

/// Marks the late attempts, and records their consequences in the writes that they repeat.
pub(super) fn link(mut timeline: Timeline) -> Result<Timeline, String> {
    let mut first_by_id = BTreeMap::new();
    for at in 0..timeline.operations.len() {
        let attempt = &timeline.operations[at];
        let Request::Write(write @ Write { id: Some(id), .. }) = &attempt.request else { continue };
        let first_at = *first_by_id.entry((write.table.clone(), write.item, *id)).or_insert(at);
        if first_at == at {
            continue;
        }
        let first = &timeline.operations[first_at];
        if !first.is_ok() || !first.precedes(attempt) {
            return Err(format!("{attempt} repeats the id of a write that was not acknowledged"));
        }
        let witnesses = witnesses(&timeline, first, attempt, write);
        let may_repeat = witnesses.is_empty() && !attempt.has_failed();
        timeline.operations[at].is_late_attempt = true;
        timeline.operations[first_at].may_repeat |= may_repeat;
        timeline.operations[first_at].survivors.extend(witnesses);
    }
    Ok(timeline)
}

/// Returns the elements which prove that a late attempt has read the id of its first one.
///
/// Once the cluster has been quiet after both, a copy that has a later numeric addition also has
/// the id. Other elements prove nothing: with a sort key, later writes carry them without the id.
fn witnesses(
    timeline: &Timeline,
    first: &Operation,
    attempt: &Operation,
    late: &Write,
) -> Vec<u32> {
    let writes = timeline.operations.iter().filter_map(|operation| {
        let Request::Write(write) = &operation.request else { return None };
        let is_of_item = write.table == late.table && write.item == late.item;
        (is_of_item && operation.may_affect(attempt)).then_some((operation, write))
    });
    let sorted_table = Request::CreateTable { table: late.table.clone(), sorted: true };
    let may_be_reaped = timeline.first_reap.is_some_and(|reap| reap < attempt.completed.position)
        && timeline.operations.iter().any(|operation| operation.request == sorted_table);
    let may_be_forgotten =
        timeline.has_old_nodes || may_be_reaped || writes.clone().count() > REMEMBERED_WRITES;
    if may_be_forgotten || !attempt.is_finished() {
        return Vec::new();
    }
    let settled = writes.filter(|(addition, write)| {
        write.form.is_numeric()
            && addition.is_finished()
            && first.precedes(addition)
            && timeline.is_settled(addition, attempt)
    });
    let elements = settled.filter_map(|(_, write)| write.element);
    elements.filter(|element| late.old.contains(element)).collect()
}

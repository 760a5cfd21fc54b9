//! The limits of one event. They are far above those of real histories, and bound the stack, the
//! memory and the time that parsing an event takes.

/// The maximum length of an event, in bytes of UTF-8.
pub const MAX_EVENT_BYTES: usize = 64 << 20;
/// The maximum nesting of collections, counting the event itself. It is that of `serde_json`.
pub const MAX_DEPTH: usize = 127;
/// The maximum number of an event's fields.
pub const MAX_FIELDS: usize = 1_000;
/// The maximum number of an event's values, including keys. They take about 100 MiB at most.
/// An unescaped control character counts too, because it takes six bytes when it is printed.
pub const MAX_VALUES: usize = 2_000_000;
/// The number of values that a collection counts as, beside its elements.
pub const COLLECTION_VALUES: usize = 16;

pub(super) fn too_many_values() -> String {
    format!(
        "the event has more than the limit of {MAX_VALUES} values, where a collection counts as \
         {COLLECTION_VALUES} and an unescaped control character as 1"
    )
}

pub(super) fn too_long() -> String {
    format!("the event is longer than the limit of {} MiB", MAX_EVENT_BYTES >> 20)
}

pub(super) fn too_deep() -> String {
    format!("the event is nested deeper than the limit of {MAX_DEPTH} levels")
}

pub(super) fn too_many_fields() -> String {
    format!("the event has more than the limit of {MAX_FIELDS} fields")
}

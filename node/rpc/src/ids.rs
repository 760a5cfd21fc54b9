//! Generation, formatting and parsing of ids.

use cartwheel_protocol::id::{AddId, NodeId, PutId};
use uuid::Uuid;

/// Generates an id for a cart addition: a UUIDv7 greater than all that this function returned
/// before in this process.
pub fn new_add_id() -> AddId {
    AddId(Uuid::now_v7().as_u128())
}

/// Generates a UUIDv7 whose timestamp is one millisecond after that of `floor`. A client whose
/// clock is behind uses it to retry an addition that was refused as too old.
pub fn new_add_id_above(floor: AddId) -> AddId {
    new_add_id_at(floor.time_ms() + 1)
}

/// Generates a UUIDv7 with this timestamp, in milliseconds since the Unix epoch.
pub fn new_add_id_at(time_ms: u64) -> AddId {
    let mut random = [0; 10];
    random.copy_from_slice(&Uuid::new_v4().as_bytes()[..10]);
    AddId(uuid::Builder::from_unix_timestamp_millis(time_ms, &random).into_uuid().as_u128())
}

/// Generates an id for a layout change. Ids are time-ordered, and older changes are applied first.
pub fn new_change_id() -> u128 {
    Uuid::now_v7().as_u128()
}

/// Generates an id for a put. Entries with the same put id count as one value.
pub fn new_put_id() -> PutId {
    PutId(Uuid::now_v7().as_u128())
}

/// Parses a node id of the form `n` followed by hexadecimal digits. Returns `None` for any other
/// text.
pub fn parse_node_id(text: &str) -> Option<NodeId> {
    let digits = text.strip_prefix('n')?;
    let is_hexadecimal = digits.bytes().all(|digit| digit.is_ascii_hexdigit());
    is_hexadecimal.then(|| u64::from_str_radix(digits, 16).ok())?.map(NodeId)
}

/// Formats an add_id as a hyphenated UUID.
pub fn add_id_text(add_id: AddId) -> String {
    Uuid::from_u128(add_id.0).hyphenated().encode_lower(&mut Uuid::encode_buffer()).to_owned()
}

/// Parses an add_id from a UUID. Returns `None` for any other text.
pub fn parse_add_id(text: &str) -> Option<AddId> {
    Uuid::parse_str(text).ok().map(|uuid| AddId(uuid.as_u128()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn add_ids_are_newer_one_after_the_other_and_survive_as_text() {
        let ids: Vec<AddId> = (0..1_000).map(|_| new_add_id()).collect();
        assert!(ids.is_sorted_by(|a, b| a < b));
        assert_eq!(parse_add_id(&add_id_text(ids[0])), Some(ids[0]));
        assert_eq!(parse_add_id("milk"), None);
    }

    #[test]
    fn an_id_above_a_floor_is_of_the_next_millisecond_and_unique() {
        let floor = new_add_id();
        let one = new_add_id_above(floor);
        let other = new_add_id_above(floor);
        assert!(one > floor && one != other);
        assert_eq!(one.0 >> 80, (floor.0 >> 80) + 1);
        let id = Uuid::from_u128(one.0);
        assert_eq!(id.get_version_num(), 7);
    }

    #[test]
    fn node_ids_survive_as_text() {
        let node = NodeId(0xfade);
        assert_eq!(parse_node_id(&node.to_string()), Some(node));
        for text in ["", "n", "fade", "n+1", "n10000000000000000", "nx"] {
            assert_eq!(parse_node_id(text), None, "{text:?}");
        }
    }
}

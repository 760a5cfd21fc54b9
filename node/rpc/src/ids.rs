//! Generation, formatting and parsing of ids.

use std::time::{Duration, UNIX_EPOCH};

use cartwheel_protocol::id::{AddId, NodeId, PutId};
use parking_lot::Mutex;
use uuid::{ContextV7, Timestamp, Uuid};

/// The largest backward step of the clock across which ids keep ascending. It covers a leap second.
const MAX_CLOCK_STEP: Duration = Duration::from_secs(2);

/// Generates an id for a cart addition: a UUIDv7 with the current time. The ids of one process
/// ascend, unless its clock is set back by more than two seconds.
pub fn new_add_id() -> AddId {
    AddId(new_id())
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
    new_id()
}

/// Generates an id for a put. Entries with the same put id count as one value.
pub fn new_put_id() -> PutId {
    PutId(new_id())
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

fn new_id() -> u128 {
    static GENERATOR: Mutex<Generator> = Mutex::new(Generator::new());
    // The clock is read under the lock, or a delayed thread would look like a backward step.
    let mut generator = GENERATOR.lock();
    generator.generate(UNIX_EPOCH.elapsed().unwrap_or_default())
}

/// A source of ascending UUIDv7s that follows a corrected clock. [`Uuid::now_v7`] would keep the
/// latest time that it ever saw, and additions from the future neither expire nor are reaped.
struct Generator {
    context: ContextV7,
    /// The latest time that `context` has seen.
    latest: Duration,
}

impl Generator {
    const fn new() -> Self {
        Self { context: ContextV7::new(), latest: Duration::ZERO }
    }

    /// Returns an id for `now`, the time since the Unix epoch.
    fn generate(&mut self, now: Duration) -> u128 {
        if now + MAX_CLOCK_STEP < self.latest {
            *self = Self::new();
        }
        self.latest = self.latest.max(now);
        let time = Timestamp::from_unix(&self.context, now.as_secs(), now.subsec_nanos());
        Uuid::new_v7(time).as_u128()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_ascend_across_a_small_clock_step_and_follow_a_large_one() {
        let now = Duration::from_secs(1_800_000_000);
        let next_year = now + Duration::from_secs(365 * 86_400);
        let mut generator = Generator::new();
        let ahead = generator.generate(next_year);
        assert!(generator.generate(next_year - MAX_CLOCK_STEP) > ahead);

        let corrected = generator.generate(now);
        assert_eq!(Duration::from_millis(AddId(corrected).time_ms()), now);
        assert!(generator.generate(now) > corrected);
    }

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

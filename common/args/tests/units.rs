//! Property tests of durations and sizes.

use std::time::Duration;

use cartwheel_args::{format_duration, format_size, parse_duration, parse_size};
use proptest::{prelude::*, test_runner::RngSeed};

/// Numbers at which 64 bits, or the nanoseconds of a second, overflow.
const EDGES: &str = "(18446744073709551615|18446744073709551616|999999999|1000000000|1000|0\\.5)";
const UNITS: &str = "(ns|us|µs|ms|s|m|h|d|w|M|y|B|KiB|PiB|)";

/// 500 years. The parser refuses a number of milliseconds whose nanoseconds overflow 64 bits.
const LIMIT_MS: u64 = 500 * 365 * 86_400_000;

/// Any text, and text that is almost a duration or a size.
fn text() -> impl Strategy<Value = String> {
    let amounts = format!("(({EDGES}|[-+.0-9]{{1,22}}) ?{UNITS} ?){{1,3}}");
    prop_oneof![any::<String>(), prop::string::string_regex(&amounts).expect("a valid pattern")]
}

/// Numbers of every magnitude, many of which are multiples of a larger unit.
fn amount() -> impl Strategy<Value = u64> {
    let units = prop::sample::select(vec![1_u64, 1_000, 60_000, 86_400_000, 1 << 10, 1 << 50]);
    (any::<u64>(), 0..64, units).prop_map(|(bits, shift, unit)| (bits >> shift) / unit * unit)
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 1_000,
        rng_seed: RngSeed::Fixed(1),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn any_text_is_a_duration_or_a_size_or_neither(text in text()) {
        prop_assert!(parse_duration(&text).is_err() || parse_size(&text).is_err());
    }

    #[test]
    fn a_printed_duration_is_read_back(ms in amount()) {
        let duration = Duration::from_millis(ms % LIMIT_MS);
        prop_assert_eq!(parse_duration(&format_duration(duration)), Ok(duration));
    }

    #[test]
    fn a_printed_size_is_read_back(bytes in amount()) {
        prop_assert_eq!(parse_size(&format_size(bytes)), Ok(bytes));
    }
}

//! The memory of a campaign, and of a check in any format, grows much more slowly than the history.
//!
//! The test counts allocated bytes on simulated campaigns, so no timing affects it. It has a binary
//! of its own, because the count covers the whole process.

use std::{
    alloc::{GlobalAlloc, Layout, System},
    fs,
    sync::atomic::{AtomicUsize, Ordering::Relaxed},
};

use cartwheel_checker::{Verdict, read_history, write_edn};
use cartwheel_harness::runner::{self, CampaignArgs};
use cartwheel_report::check_file;
use clap::{Args as _, Command, FromArgMatches as _};

static ALLOCATED: AtomicUsize = AtomicUsize::new(0);
static PEAK: AtomicUsize = AtomicUsize::new(0);

/// The system's allocator, with a count of the bytes in use.
struct Counting;

#[global_allocator]
static ALLOCATOR: Counting = Counting;

#[expect(unsafe_code, reason = "an allocator cannot be implemented without it")]
// SAFETY: both methods pass their arguments and results on to the system's allocator unchanged.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        PEAK.fetch_max(ALLOCATED.fetch_add(layout.size(), Relaxed) + layout.size(), Relaxed);
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        ALLOCATED.fetch_sub(layout.size(), Relaxed);
        unsafe { System.dealloc(pointer, layout) }
    }
}

/// Returns the most bytes that `work` had allocated at one time.
fn peak_of(work: impl FnOnce()) -> usize {
    let before = ALLOCATED.load(Relaxed);
    PEAK.store(before, Relaxed);
    work();
    PEAK.load(Relaxed) - before
}

/// Runs a campaign. Returns the size of its history, and the peaks of the campaign and of the
/// checks of its history as a JSON array and as an EDN vector.
fn measure(flags: &str, seconds: u32) -> (usize, [usize; 3]) {
    let store = tempfile::tempdir().expect("a directory");
    let flags = format!("--on simulator --seed 1 --nemesis none --time-limit {seconds}s {flags}");
    let command = CampaignArgs::augment_args(Command::new("campaign")).no_binary_name(true);
    let matches = command.get_matches_from(flags.split_whitespace());
    let mut args = CampaignArgs::from_arg_matches(&matches).expect("valid flags");
    args.store = store.path().to_owned();
    let spec = args.resolve([], false).expect("valid flags");
    let of_campaign =
        peak_of(|| assert_eq!(runner::run(&spec, |_, _| unreachable!()).exit_code, 0));

    let history = store.path().join("latest/history.jsonl");
    let events = read_history(&history).expect("a history");
    let mut vector = b"[".to_vec();
    write_edn(&events, &mut vector).expect("EDN");
    vector.push(b']');
    let array = serde_json::to_vec(&events).expect("JSON");
    let size = array.len();
    let [of_array, of_vector] = [("h.json", array), ("h.edn", vector)].map(|(name, bytes)| {
        let path = store.path().join(name);
        fs::write(&path, bytes).expect("a file");
        peak_of(|| {
            let checked = check_file(&path, None, &[], |_| {}).expect("results");
            assert_eq!(checked.summary.verdict(), Verdict::Valid, "{name}");
        })
    });
    (size, [of_campaign, of_array, of_vector])
}

#[test]
#[ignore = "slow: simulates four campaigns and checks each three times"]
fn memory_grows_much_more_slowly_than_the_history() {
    // The campaign's figure includes the simulated nodes' stores and the ledger of their writes. An
    // atomic operation has several writes, and only two short events.
    for (flags, max_percents) in [("", [100, 50, 50]), ("--workload cas-register", [2_000, 25, 25])]
    {
        let (short_size, short) = measure(flags, 6);
        let (long_size, long) = measure(flags, 18);
        for (at, what) in ["the campaign", "a JSON array", "an EDN vector"].into_iter().enumerate()
        {
            let percent = 100 * long[at].saturating_sub(short[at]) / (long_size - short_size);
            assert!(
                percent <= max_percents[at],
                "{what} {flags} needs {percent}% of the history's growth: {short:?}, {long:?}"
            );
        }
    }
}

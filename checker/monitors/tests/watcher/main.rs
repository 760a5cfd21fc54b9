//! The watcher, compiled with a monitor of its own, as if that had been added to the crate's list.

#[macro_use]
#[path = "../../src/list.rs"]
mod list;
#[path = "../../src/monitor.rs"]
mod monitor;
#[path = "../../src/watcher.rs"]
mod watcher;

use monitor::Monitor;
pub use monitor::{Finding, Id, Judging, Outcome, Request};
pub use watcher::Watcher;

monitors! {
    mod healthy_reads;
}

#[test]
fn monitor_judges_after_a_lost_disk_and_learns_of_degraded_reads() {
    let mut watcher = Watcher::new(Guarantee::healthy_reads);
    let read = |client| Request { client, is_read: true, ..Request::default() };
    watcher.invoke("used before", read(0));
    watcher.lose_disk();
    watcher.invoke("used after", read(1));
    watcher.invoke("used after", read(2));

    let empty = Outcome::Read([].into());
    assert_eq!(watcher.complete(0, &empty, false), Finding::Holds);
    assert_eq!(watcher.complete(1, &empty, false), Finding::Holds);
    assert_eq!(watcher.complete(2, &empty, true), Finding::Nothing);
    assert_eq!(watcher.stopped_count(), 0);
}

//! Loom model of a shard's wakeup.
//!
//! The shard must not stay asleep while an event is queued. Waits never time out in loom, so a lost
//! wakeup shows as a deadlock. A sender that notifies before it queues must fail.

use std::{sync::Arc, time::Duration};

use cartwheel_node::sync::Wakeup;
use loom::{
    sync::atomic::{AtomicUsize, Ordering},
    thread,
};

/// Two senders queue an event each, and the shard waits until it has both.
fn explore(send: fn(&Arc<Wakeup>, &AtomicUsize)) {
    loom::model(move || {
        let wakeup = Arc::new(Wakeup::default());
        let queued = Arc::new(AtomicUsize::new(0));
        for _ in 0..2 {
            let wakeup = wakeup.clone();
            let queued = queued.clone();
            thread::spawn(move || send(&wakeup, &queued));
        }
        while queued.load(Ordering::Relaxed) < 2 {
            wakeup.wait(Duration::MAX);
        }
    });
}

#[test]
fn a_shard_is_woken_for_every_event() {
    explore(|wakeup, queued| {
        queued.fetch_add(1, Ordering::Relaxed);
        wakeup.notify();
    });
}

#[test]
#[should_panic(expected = "deadlock")]
fn notifying_before_queueing_loses_the_wakeup() {
    explore(|wakeup, queued| {
        wakeup.notify();
        queued.fetch_add(1, Ordering::Relaxed);
    });
}

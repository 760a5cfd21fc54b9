//! A shard's bell in all interleavings.
//!
//! Checked: the shard does not sleep on while an event is queued. In loom no wait times out, so
//! that would be a deadlock. A sender that rings before it queues must fail.

use std::{sync::Arc, time::Duration};

use cartwheel_node::sync::Bell;
use loom::{
    sync::atomic::{AtomicUsize, Ordering},
    thread,
};

/// Two senders queue an event each, and the shard waits until it has both.
fn explore(send: fn(&Arc<Bell>, &AtomicUsize)) {
    loom::model(move || {
        let bell = Arc::new(Bell::default());
        let queued = Arc::new(AtomicUsize::new(0));
        for _ in 0..2 {
            let bell = bell.clone();
            let queued = queued.clone();
            thread::spawn(move || send(&bell, &queued));
        }
        while queued.load(Ordering::Relaxed) < 2 {
            bell.wait(Duration::MAX);
        }
    });
}

#[test]
fn a_shard_is_woken_for_every_event() {
    explore(|bell, queued| {
        queued.fetch_add(1, Ordering::Relaxed);
        bell.ring();
    });
}

#[test]
#[should_panic(expected = "deadlock")]
fn a_sender_that_rings_first_leaves_the_shard_asleep() {
    explore(|bell, queued| {
        bell.ring();
        queued.fetch_add(1, Ordering::Relaxed);
    });
}

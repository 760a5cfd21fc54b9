//! A drain and requests in all interleavings.
//!
//! Checked: once a drain has begun and no request was found in flight, none ever is again. A drain
//! whose requests check first and count afterwards must fail.

use std::sync::Arc;

use cartwheel_node::sync::Drain;
use loom::{
    sync::atomic::{AtomicBool, AtomicUsize, Ordering},
    thread,
};

/// A drain as the exploration uses it: the real one, or a broken one.
trait Drains: Send + Sync + 'static {
    fn new() -> Self;
    /// Runs the work of a request, unless a drain has begun.
    fn work(&self, work: impl FnOnce());
    fn begin(&self);
    fn in_flight(&self) -> usize;
}

impl Drains for Drain {
    fn new() -> Self {
        Self::new()
    }

    fn work(&self, work: impl FnOnce()) {
        if let Some(_request) = self.enter() {
            work();
        }
    }

    fn begin(&self) {
        self.begin();
    }

    fn in_flight(&self) -> usize {
        self.in_flight()
    }
}

/// Checks first and counts afterwards: in between, a drain may find no request.
struct ChecksFirst {
    begun: AtomicBool,
    in_flight: AtomicUsize,
}

impl Drains for ChecksFirst {
    fn new() -> Self {
        Self { begun: AtomicBool::new(false), in_flight: AtomicUsize::new(0) }
    }

    fn work(&self, work: impl FnOnce()) {
        if !self.begun.load(Ordering::SeqCst) {
            self.in_flight.fetch_add(1, Ordering::SeqCst);
            work();
            self.in_flight.fetch_sub(1, Ordering::SeqCst);
        }
    }

    fn begin(&self) {
        self.begun.store(true, Ordering::SeqCst);
    }

    fn in_flight(&self) -> usize {
        self.in_flight.load(Ordering::SeqCst)
    }
}

/// Two requests and a drain, which notes when it has found none in flight.
fn explore<D: Drains>() {
    loom::model(|| {
        let drain = Arc::new(D::new());
        let is_over = Arc::new(AtomicBool::new(false));
        let requests = [(); 2].map(|()| {
            let drain = drain.clone();
            let is_over = is_over.clone();
            thread::spawn(move || {
                drain.work(|| {
                    assert!(!is_over.load(Ordering::SeqCst), "one is at work after the drain");
                });
            })
        });
        drain.begin();
        if drain.in_flight() == 0 {
            is_over.store(true, Ordering::SeqCst);
        }
        for request in requests {
            request.join().expect("a request does not fail");
        }
        assert_eq!(drain.in_flight(), 0, "a request left a trace");
        drain.work(|| panic!("one was let in after the drain"));
    });
}

#[test]
fn no_request_is_in_flight_after_a_drain() {
    explore::<Drain>();
}

#[test]
#[should_panic(expected = "one is at work after the drain")]
fn check_then_count_admits_a_request_after_a_drain() {
    explore::<ChecksFirst>();
}

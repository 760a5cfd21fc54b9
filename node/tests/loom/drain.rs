//! Loom model of a drain racing with requests.
//!
//! Once a drain has begun and has observed no request in flight, no request may run. A variant that
//! checks the flag before it increments the counter must fail.

use std::sync::Arc;

use cartwheel_node::sync::Drain;
use loom::{
    sync::atomic::{AtomicBool, AtomicUsize, Ordering},
    thread,
};

/// The interface shared by the real drain and the broken variant.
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

/// A broken drain that checks the flag before incrementing, so it can overlook a request.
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

/// Races two requests with a drain, which sets a flag when it observes none in flight.
fn explore<D: Drains>() {
    loom::model(|| {
        let drain = Arc::new(D::new());
        let is_over = Arc::new(AtomicBool::new(false));
        let requests = [(); 2].map(|()| {
            let drain = drain.clone();
            let is_over = is_over.clone();
            thread::spawn(move || {
                drain.work(|| {
                    assert!(!is_over.load(Ordering::SeqCst), "a request ran after the drain");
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
        assert_eq!(drain.in_flight(), 0, "the in-flight count leaked");
        drain.work(|| panic!("a request was admitted after the drain"));
    });
}

#[test]
fn no_request_is_in_flight_after_a_drain() {
    explore::<Drain>();
}

#[test]
#[should_panic(expected = "a request ran after the drain")]
fn check_then_count_admits_a_request_after_a_drain() {
    explore::<ChecksFirst>();
}

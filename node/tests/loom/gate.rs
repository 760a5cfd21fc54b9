//! Loom model of the admission gate between senders and a shard.
//!
//! The limit must hold, a refusal must not change the count, and leaving must free capacity. A
//! variant that checks the limit before it increments the counter must fail.

use std::sync::Arc;

use cartwheel_node::sync::Gate;
use loom::{
    sync::atomic::{AtomicUsize, Ordering},
    thread,
};

/// The interface shared by the real gate and the broken variant.
trait Admits: Send + Sync + 'static {
    fn new(limit: usize) -> Self;
    fn enter(&self) -> bool;
    fn leave(&self);
    fn in_use(&self) -> usize;
}

impl Admits for Gate {
    fn new(limit: usize) -> Self {
        Self::new(limit)
    }

    fn enter(&self) -> bool {
        self.enter(1)
    }

    fn leave(&self) {
        self.leave(1);
    }

    fn in_use(&self) -> usize {
        self.in_use()
    }
}

/// A broken gate that checks before incrementing, so two senders can both take the last permit.
struct ChecksFirst {
    in_use: AtomicUsize,
    limit: usize,
}

impl Admits for ChecksFirst {
    fn new(limit: usize) -> Self {
        Self { in_use: AtomicUsize::new(0), limit }
    }

    fn enter(&self) -> bool {
        let admitted = self.in_use.load(Ordering::Relaxed) < self.limit;
        if admitted {
            self.in_use.fetch_add(1, Ordering::Relaxed);
        }
        admitted
    }

    fn leave(&self) {
        self.in_use.fetch_sub(1, Ordering::Relaxed);
    }

    fn in_use(&self) -> usize {
        self.in_use.load(Ordering::Relaxed)
    }
}

/// Races two senders for one permit. A separate counter tracks how many are admitted at once.
fn explore<G: Admits>() {
    loom::model(|| {
        let gate = Arc::new(G::new(1));
        let inside = Arc::new(AtomicUsize::new(0));
        let pass = |gate: Arc<G>, inside: Arc<AtomicUsize>| {
            let admitted = gate.enter();
            if admitted {
                let before = inside.fetch_add(1, Ordering::Relaxed);
                assert_eq!(before, 0, "the limit was exceeded");
                inside.fetch_sub(1, Ordering::Relaxed);
                gate.leave();
            }
        };
        let other = {
            let gate = gate.clone();
            let inside = inside.clone();
            thread::spawn(move || pass(gate, inside))
        };
        pass(gate.clone(), inside.clone());
        other.join().expect("the other sender does not fail");
        assert_eq!(gate.in_use(), 0, "a refused sender leaked a permit");
        assert!(gate.enter(), "an empty gate refuses");
    });
}

#[test]
fn gate_never_exceeds_its_limit() {
    explore::<Gate>();
}

#[test]
#[should_panic(expected = "the limit was exceeded")]
fn check_then_count_exceeds_the_limit() {
    explore::<ChecksFirst>();
}

//! A gate between senders and a shard in all interleavings.
//!
//! Checked: the limit holds, a refused sender leaves no trace, and an item that has left makes
//! room. A gate that checks first and counts afterwards must fail.

use std::sync::Arc;

use cartwheel_node::sync::Gate;
use loom::{
    sync::atomic::{AtomicUsize, Ordering},
    thread,
};

/// A gate as the exploration uses it: the real one, or a broken one.
trait Admits: Send + Sync + 'static {
    fn new(limit: usize) -> Self;
    fn enter(&self) -> bool;
    fn leave(&self);
    fn within(&self) -> usize;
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

    fn within(&self) -> usize {
        self.within()
    }
}

/// Checks first and counts afterwards: two senders may see the same last place.
struct ChecksFirst {
    within: AtomicUsize,
    limit: usize,
}

impl Admits for ChecksFirst {
    fn new(limit: usize) -> Self {
        Self { within: AtomicUsize::new(0), limit }
    }

    fn enter(&self) -> bool {
        let admitted = self.within.load(Ordering::Relaxed) < self.limit;
        if admitted {
            self.within.fetch_add(1, Ordering::Relaxed);
        }
        admitted
    }

    fn leave(&self) {
        self.within.fetch_sub(1, Ordering::Relaxed);
    }

    fn within(&self) -> usize {
        self.within.load(Ordering::Relaxed)
    }
}

/// Two senders and one place. Whoever is admitted also counts itself in a counter of the test.
fn explore<G: Admits>() {
    loom::model(|| {
        let gate = Arc::new(G::new(1));
        let inside = Arc::new(AtomicUsize::new(0));
        let pass = |gate: Arc<G>, inside: Arc<AtomicUsize>| {
            let admitted = gate.enter();
            if admitted {
                let before = inside.fetch_add(1, Ordering::Relaxed);
                assert_eq!(before, 0, "two are in where one may be");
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
        assert_eq!(gate.within(), 0, "a refused sender left a trace");
        assert!(gate.enter(), "an empty gate refuses");
    });
}

#[test]
fn gate_never_exceeds_its_limit() {
    explore::<Gate>();
}

#[test]
#[should_panic(expected = "two are in where one may be")]
fn check_then_count_exceeds_the_limit() {
    explore::<ChecksFirst>();
}

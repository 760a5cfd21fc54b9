//! Assertions of the core's local invariants.
//!
//! An invariant states what this code guarantees for any input, so a violation is a bug here and
//! panics. Never assert a condition that a peer or a client can falsify: their faults are ignored
//! or refused.
//!
//! A named mutant turns the assertions off, because it must violate the property declared for it.

/// Panics if `condition` is false, unless a mutant is enabled. For cheap safety conditions.
macro_rules! invariant {
    ($condition:expr, $statement:literal $(,)?) => {
        assert!(
            $crate::mutants::enabled().is_some() || $condition,
            concat!("invariant violated: ", $statement)
        )
    };
}

/// Like [`invariant!`], but only with debug assertions, which tests and `cargo verify` have.
/// For costly conditions, and for those that concern only liveness.
macro_rules! debug_invariant {
    ($($arguments:tt)+) => {
        if cfg!(debug_assertions) {
            $crate::invariants::invariant!($($arguments)+);
        }
    };
}

pub(crate) use {debug_invariant, invariant};

/// Whether no two items have the same key. Takes quadratic time.
pub(crate) fn are_distinct<T, K: Eq>(items: &[T], key: impl Fn(&T) -> K) -> bool {
    let is_first = |(at, item)| items[..at].iter().all(|earlier| key(earlier) != key(item));
    items.iter().enumerate().all(is_first)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[should_panic(expected = "invariant violated: keys are distinct")]
    fn violated_invariant_panics() {
        invariant!(are_distinct(&[1, 2, 3], |n| *n), "numbers are distinct");
        invariant!(are_distinct(&[1, 2, 3], |n| n % 2), "keys are distinct");
    }
}

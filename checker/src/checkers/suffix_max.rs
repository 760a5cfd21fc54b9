//! The maximum of any suffix of a sequence, kept in a monotonic stack.

/// A sequence of numbered keys. Only keys that can be the maximum of a suffix are stored, so a
/// nearly sorted sequence needs little memory.
#[derive(Debug)]
pub(crate) struct SuffixMax<T> {
    /// Numbers ascending, keys descending.
    candidates: Vec<(u32, T)>,
}

impl<T> Default for SuffixMax<T> {
    fn default() -> Self {
        Self { candidates: Vec::new() }
    }
}

impl<T: Copy + Ord> SuffixMax<T> {
    /// Appends a key. `number` must be larger than all earlier numbers.
    pub(crate) fn push(&mut self, number: u32, key: T) {
        while self.candidates.last().is_some_and(|(_, smaller)| *smaller <= key) {
            self.candidates.pop();
        }
        self.candidates.push((number, key));
    }

    /// Returns the largest key whose number is at least `number`.
    pub(crate) fn since(&self, number: u32) -> Option<T> {
        let position = self.candidates.partition_point(|(other, _)| *other < number);
        self.candidates.get(position).map(|(_, key)| *key)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::SuffixMax;

    proptest! {
        #[test]
        fn returns_the_maximum_of_each_suffix(keys in prop::collection::vec(0_u32..20, 0..30)) {
            let mut latest = SuffixMax::default();
            for (number, key) in keys.iter().enumerate() {
                latest.push(number as u32, *key);
            }
            for start in 0..=keys.len() {
                prop_assert_eq!(latest.since(start as u32), keys[start..].iter().copied().max());
            }
        }
    }
}

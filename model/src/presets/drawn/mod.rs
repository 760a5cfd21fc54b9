//! Random presets: small clusters generated from a seed.
//!
//! They cover combinations of faults that no handwritten preset has. Each is an ordinary preset,
//! checked by [random walks](crate::explore::random_walks) and not exhaustively. All of them stay
//! within the guarantees, so every violation is a bug; the preset is then shrunk to the lines that
//! the violation needs.
//!
//! Two generators take turns. `flat` generates every line independently and so shares no author's
//! assumptions; `themed` combines lines that belong together and so reaches deep states more often.

mod clients;
mod flat;
mod shrink;
mod themed;
mod times;

use rand::{
    RngExt, SeedableRng, distr::weighted::WeightedIndex, rngs::Xoshiro256PlusPlus,
    seq::IndexedRandom,
};

pub use self::shrink::shrink;
use crate::{hashed::fingerprint, presets::Preset};

/// A portable generator, so that a seed generates the same presets on every machine.
type Generator = Xoshiro256PlusPlus;

/// Deterministically generates preset `number` of a seed.
pub fn draw(seed: u64, number: u64) -> Preset {
    let mut rng = Generator::seed_from_u64(fingerprint(&(seed, number)));
    let name = format!("drawn-{seed}-{number}");
    let text = if number.is_multiple_of(2) { flat::text } else { themed::text };
    loop {
        // Some drafts are invalid, for example because no layout fits them.
        if let Ok(preset) = Preset::checked(&name, &(text(&mut rng) + "drawn: yes\n"), &[]) {
            return preset;
        }
    }
}

/// The name of the node with this number, counted from zero.
fn node(number: usize) -> String {
    format!("n{}", number + 1)
}

/// Choices among a generator's alternatives, of which there is always at least one.
trait Choose {
    /// Returns one of the items, chosen uniformly.
    fn pick<'a, T>(&mut self, items: &'a [T]) -> &'a T;

    /// Returns an index with a probability proportional to its weight.
    fn weighted(&mut self, weights: &[usize]) -> usize;
}

impl Choose for Generator {
    fn pick<'a, T>(&mut self, items: &'a [T]) -> &'a T {
        items.choose(self).expect("there is an item")
    }

    fn weighted(&mut self, weights: &[usize]) -> usize {
        self.sample(WeightedIndex::new(weights).expect("a weight is positive"))
    }
}

//! Drawn presets: small clusters from a grammar over what a preset file can say.
//!
//! People think of few combinations. A seed thinks of thousands: each drawn preset is an ordinary
//! file, explored by random paths ([`crate::explore::random_walks`]) and never to the end. All of them
//! stay within what is promised, so that a violation is a bug. It is shrunk to the lines that it
//! needs.

mod clients;
mod grammar;
mod shrink;

pub use self::shrink::shrink;
use crate::{dice::Dice, preset::Preset};

/// The preset with this number among those of a seed, always the same.
pub fn draw(seed: u64, number: u64) -> Preset {
    let mut dice = Dice::new(Dice::new(seed).bits() ^ number);
    let name = format!("drawn-{seed}-{number}");
    loop {
        // Not every change leads to layouts that exist, so that some drafts are thrown away.
        if let Ok(preset) = Preset::checked(&name, &grammar::text(&mut dice), &[]) {
            return preset;
        }
    }
}

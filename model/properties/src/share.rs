//! Judged shares: how often a property that has excuses required something.

use std::ops::{Add, AddAssign};

/// The cases in which a property was judged, among all to which it could apply.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Share {
    /// The cases that no excuse covered.
    pub judged: u64,
    /// All cases.
    pub total: u64,
}

impl Share {
    /// Returns the share of a single case.
    pub fn one(is_judged: bool) -> Self {
        Self { judged: is_judged.into(), total: 1 }
    }

    /// Returns the judged cases as a percentage, which is 0 if there are no cases.
    pub fn percent(self) -> f64 {
        100.0 * self.judged as f64 / self.total.max(1) as f64
    }
}

impl Add for Share {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self { judged: self.judged + other.judged, total: self.total + other.total }
    }
}

impl AddAssign for Share {
    fn add_assign(&mut self, other: Self) {
        *self = *self + other;
    }
}

/// Counts cases, each given by whether it was judged.
impl FromIterator<bool> for Share {
    fn from_iter<I: IntoIterator<Item = bool>>(cases: I) -> Self {
        cases.into_iter().map(Self::one).fold(Self::default(), Self::add)
    }
}

//! Zone names: which ones may be added to a layout. Two spellings of one data centre would count as
//! two zones, so that it could meet a write quorum alone (rule Q3).
//!
//! A layout may have other names already, and a decree with any name is valid.

use crate::{
    id::Zone,
    ring::{command::Command, error::LayoutError, layout::Layout},
};

impl Zone {
    /// The maximum length of a name, in bytes.
    pub const MAX_LEN: usize = 64;

    /// Validates the name of a zone that is added to the `others`.
    ///
    /// # Errors
    /// Fails unless the name has 1 to [`Self::MAX_LEN`] ASCII letters, digits, `-`, `_` and `.`, or
    /// if it [resembles](Self::resembles) one of the others.
    pub fn check_new<'a>(
        &self,
        others: impl IntoIterator<Item = &'a Self>,
    ) -> Result<(), LayoutError> {
        let is_allowed = |b: u8| b.is_ascii_alphanumeric() || b"-_.".contains(&b);
        if !(1..=Self::MAX_LEN).contains(&self.0.len()) || !self.0.bytes().all(is_allowed) {
            return Err(LayoutError::ZoneName(self.clone()));
        }
        match others.into_iter().find(|other| self.resembles(other)) {
            Some(other) => Err(LayoutError::SimilarZones(self.clone(), other.clone())),
            None => Ok(()),
        }
    }

    /// Returns whether the names differ, but only in case, or in characters that are easily added
    /// by accident: quotes, white space and invisible ones.
    pub fn resembles(&self, other: &Self) -> bool {
        self != other && self.significant_chars().eq(other.significant_chars())
    }

    fn significant_chars(&self) -> impl Iterator<Item = char> {
        let is_significant =
            |c: &char| c.is_alphanumeric() || c.is_ascii_punctuation() && !"\"'".contains(*c);
        self.0.chars().filter(is_significant).flat_map(char::to_lowercase)
    }
}

impl Layout {
    /// Validates the zone that `command` gives a node, unless this layout has that zone already.
    pub(crate) fn check_new_zone(&self, command: &Command) -> Result<(), LayoutError> {
        let (node, zone) = if let Command::Zone(node, zone) = command {
            (*node, zone)
        } else if let Some(new) = command.joiner() {
            (new.id, &new.zone)
        } else {
            return Ok(());
        };
        if self.members.iter().chain(self.draining()).any(|member| member.zone == *zone) {
            return Ok(());
        }
        // The only member of a zone may correct its spelling.
        let others = self.members.iter().filter(|member| member.id != node);
        zone.check_new(others.map(|member| &member.zone))
    }
}

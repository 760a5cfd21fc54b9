//! Accepted lines: changed lines of the core that, by their author's argument, need not be reached.
//!
//! Each entry accepts one line, and only if the baseline lacks the entry. Otherwise an old entry
//! for `return None;` would excuse every later line with that text.

use anyhow::ensure;

use crate::repository::{CORE, Repository};

/// The file of entries, which need not exist.
pub(crate) const FILE: &str = "protocol/unreached.txt";
/// The form of an entry. TEXT is the line of code without its indentation.
pub(crate) const FORM: &str = "PATH: TEXT # REASON";

/// The entries that have not been used yet.
#[derive(Debug, Default)]
pub(crate) struct Accepted {
    entries: Vec<String>,
}

impl Accepted {
    /// Reads the entries that were added since a commit. It is an error if one is malformed.
    pub(crate) fn since(repository: &Repository, commit: &str) -> anyhow::Result<Self> {
        if !repository.root.join(FILE).try_exists()? {
            return Ok(Self::default());
        }
        let mut old = String::new();
        if !repository.git(&["ls-tree", commit, FILE])?.is_empty() {
            old = repository.git(&["show", &format!("{commit}:./{FILE}")])?;
        }
        Self::parse(&repository.read(FILE)?, &old)
    }

    fn parse(text: &str, old: &str) -> anyhow::Result<Self> {
        let mut entries = Vec::new();
        for (entry, number) in text.lines().map(str::trim).zip(1..) {
            if entry.is_empty() || old.lines().any(|line| line.trim() == entry) {
                continue;
            }
            let (path, rest) = entry.split_once(".rs: ").unwrap_or_default();
            ensure!(
                CORE.iter().any(|directory| path.starts_with(directory)) && rest.contains(" # "),
                "{FILE}:{number}: expected `{FORM}`, with a PATH such as protocol/src/lib.rs"
            );
            entries.push(entry.to_owned());
        }
        Ok(Self { entries })
    }

    /// Uses up an entry for a line of code, and returns its reason.
    pub(crate) fn take(&mut self, path: &str, text: &str) -> Option<String> {
        let prefix = format!("{path}: {text} # ");
        let index = self.entries.iter().position(|entry| entry.starts_with(&prefix))?;
        Some(self.entries.remove(index).split_off(prefix.len()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PATH: &str = "protocol/src/a.rs";
    const ENTRY: &str = "protocol/src/a.rs: return None; # needs 4 billion writes";

    #[test]
    fn an_entry_accepts_one_line_with_exactly_its_path_and_text() -> anyhow::Result<()> {
        let mut accepted = Accepted::parse(ENTRY, "")?;
        assert_eq!(accepted.take("protocol/src/b.rs", "return None;"), None);
        assert_eq!(accepted.take(PATH, "return"), None);
        assert_eq!(accepted.take(PATH, "return None;").as_deref(), Some("needs 4 billion writes"));
        assert_eq!(accepted.take(PATH, "return None;"), None);
        Ok(())
    }

    #[test]
    fn an_entry_of_the_baseline_accepts_nothing() -> anyhow::Result<()> {
        assert_eq!(Accepted::parse(ENTRY, ENTRY)?.take(PATH, "return None;"), None);
        Ok(())
    }

    #[test]
    fn an_entry_needs_a_path_and_a_reason() {
        for entry in ["a(); # rare", "protocol/src/a.rs: a();", "protocol/src/a.rs: a(); # "] {
            assert!(Accepted::parse(entry, "").is_err(), "{entry}");
        }
    }
}

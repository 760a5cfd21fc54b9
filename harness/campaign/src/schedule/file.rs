//! Schedule files: reading them, and the version of their format.

use std::path::Path;

use serde::{Deserialize, Serialize};

use super::Schedule;

/// The version of the format that this build writes.
const VERSION: u64 = 1;

/// The version of a schedule's format. A file without one has version 1.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(try_from = "u64", into = "u64")]
pub struct Version;

impl TryFrom<u64> for Version {
    type Error = String;

    fn try_from(version: u64) -> Result<Self, String> {
        check_version("schedule", version, VERSION).map(|()| Self)
    }
}

impl From<Version> for u64 {
    fn from(_: Version) -> Self {
        VERSION
    }
}

/// Checks the version of a `kind` of file, of which this build reads the versions up to `newest`.
///
/// # Errors
/// The version is 0, or newer.
pub fn check_version(kind: &str, version: u64, newest: u64) -> Result<(), String> {
    match version {
        0 => Err(format!("the versions of a {kind} begin at 1")),
        _ if version <= newest => Ok(()),
        _ => Err(format!(
            "the {kind} has version {version} and needs a newer Cartwheel; this one reads version \
             {newest}"
        )),
    }
}

/// The field that the files of all versions have in common.
#[derive(Deserialize)]
#[serde(expecting = "a schedule")]
struct Header {
    #[serde(default, rename = "version")]
    _version: Version,
}

impl Schedule {
    /// Reads a schedule file.
    ///
    /// # Errors
    /// The file is unreadable or malformed, or has a newer version.
    pub fn read(path: &Path) -> anyhow::Result<Self> {
        let text = cartwheel_text::read(path)?;
        // The version explains an unknown field or fault, even if it comes after them.
        serde_json::from_str::<Header>(&text)?;
        Ok(serde_json::from_str(&text)?)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    /// The `schedule.json` of a campaign of release 0.10.0.
    const RELEASED: &str = include_str!("released.json");

    fn read(bytes: impl AsRef<[u8]>) -> anyhow::Result<Schedule> {
        let file = tempfile::NamedTempFile::new()?;
        std::fs::write(&file, bytes)?;
        Schedule::read(file.path())
    }

    #[test]
    fn file_without_a_version_opens_whole_and_is_saved_with_one() {
        let schedule = read(RELEASED).expect("a schedule");
        let mut expected: Value = serde_json::from_str(RELEASED).expect("JSON");
        expected["version"] = 1.into();
        assert_eq!(serde_json::to_value(&schedule).expect("JSON"), expected);
        assert_eq!(read(expected.to_string()).expect("a schedule"), schedule);
    }

    #[test]
    fn other_version_is_refused_before_its_unknown_fields() {
        for (version, expected) in [(2, "version 2 and needs a newer"), (0, "begin at 1")] {
            let error = read(format!(r#"{{"racks": 2, "version": {version}}}"#)).expect_err("new");
            assert!(error.to_string().contains(expected), "{error}");
        }
    }

    #[test]
    fn file_from_windows_gives_the_same_schedule() {
        let text = format!("\u{feff}{}", RELEASED.replace('\n', "\r\n"));
        let utf16 = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for bytes in [utf16, text.into_bytes()] {
            assert_eq!(read(bytes).expect("a schedule"), read(RELEASED).expect("a schedule"));
        }
    }
}

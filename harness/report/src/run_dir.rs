//! Output directories: `store/<workload>/<time>/` for each campaign, and the link `store/latest`.

use std::{
    fs, io,
    path::{Path, PathBuf},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use anyhow::Context;
use serde::{Serialize, de::DeserializeOwned};

/// The name of a file while it is being written.
const TEMP: &str = ".partial";
/// The name of the link to the newest directory.
pub const LATEST: &str = "latest";

/// The directory of one campaign.
#[derive(Clone, Debug)]
pub struct RunDir {
    path: PathBuf,
    store: PathBuf,
}

impl RunDir {
    /// Makes a new directory under `store`.
    ///
    /// # Errors
    /// The directory cannot be made.
    pub fn create(store: &Path, name: &str) -> anyhow::Result<Self> {
        let of_name = store.join(name);
        fs::create_dir_all(&of_name).with_context(|| of_name.display().to_string())?;
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        // Two campaigns of one name within a millisecond get two directories.
        for later in 0..1_000 {
            let path = of_name.join(basic_date_time(now + Duration::from_millis(later)));
            match fs::create_dir(&path) {
                Ok(()) => {
                    let path = path.canonicalize()?;
                    return Ok(Self { path, store: store.canonicalize()? });
                }
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
                Err(error) => return Err(error).context(path.display().to_string()),
            }
        }
        anyhow::bail!("{} has no room for another folder", of_name.display())
    }

    /// The directory's path.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The path of a file or directory in it.
    pub fn join(&self, name: &str) -> PathBuf {
        self.path.join(name)
    }

    /// Writes a value as indented JSON.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn write_json(&self, name: &str, value: &impl Serialize) -> anyhow::Result<()> {
        self.write(name, &(serde_json::to_string_pretty(value)? + "\n"))
    }

    /// Writes a text file in one step: if that fails or is killed, the previous one remains.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn write(&self, name: &str, text: &str) -> anyhow::Result<()> {
        let path = self.join(name);
        let temp = self.join(TEMP);
        let written = fs::write(&temp, text).and_then(|()| fs::rename(&temp, &path));
        written.with_context(|| path.display().to_string()).and(self.remove(TEMP))
    }

    /// Removes a file or a directory, if it exists.
    ///
    /// # Errors
    /// It cannot be removed.
    pub fn remove(&self, name: &str) -> anyhow::Result<()> {
        let path = self.join(name);
        match if path.is_dir() { fs::remove_dir_all(&path) } else { fs::remove_file(&path) } {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed.with_context(|| format!("cannot remove {}", path.display())),
        }
    }

    /// Points `store/latest` at this directory.
    ///
    /// # Errors
    /// The link cannot be made.
    pub fn make_latest(&self) -> anyhow::Result<()> {
        unlink_latest(&self.store)?;
        let target = self.path.strip_prefix(&self.store).unwrap_or(&self.path);
        let temp = self.join(TEMP);
        let link = self.store.join(LATEST);
        let linked = std::os::unix::fs::symlink(target, &temp);
        linked.and_then(|()| fs::rename(&temp, &link)).with_context(|| link.display().to_string())
    }
}

/// Reads a file that [`RunDir::write_json`] has written.
///
/// # Errors
/// It is unreadable or malformed.
pub fn read_json<T: DeserializeOwned>(path: &Path) -> anyhow::Result<T> {
    let text = cartwheel_text::read(path).with_context(|| path.display().to_string())?;
    serde_json::from_str(&text).with_context(|| path.display().to_string())
}

/// Removes `store/latest`, if it exists. A CI cache may have turned the link into a directory. That
/// is moved to `store/copies/`, because its original may be gone.
///
/// # Errors
/// It cannot be removed.
pub fn unlink_latest(store: &Path) -> anyhow::Result<()> {
    let link = store.join(LATEST);
    let removed = if link.is_dir() && !link.is_symlink() {
        fs::rename(&link, RunDir::create(store, "copies")?.path)
    } else {
        fs::remove_file(&link)
    };
    match removed {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed.with_context(|| format!("cannot remove {}", link.display())),
    }
}

/// Formats a time as `20261120T080734.766Z`, in UTC.
fn basic_date_time(since_1970: Duration) -> String {
    humantime::format_rfc3339_millis(UNIX_EPOCH + since_1970).to_string().replace(['-', ':'], "")
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{RunDir, basic_date_time};

    #[test]
    fn times_are_written_as_jepsen_writes_them() {
        let at = |seconds, millis| {
            basic_date_time(Duration::from_secs(seconds) + Duration::from_millis(millis))
        };
        assert_eq!(at(0, 0), "19700101T000000.000Z");
        assert_eq!(at(951_782_399, 5), "20000228T235959.005Z");
        assert_eq!(at(951_782_400, 0), "20000229T000000.000Z");
        assert_eq!(at(1_795_162_054, 766), "20261120T080734.766Z");
        assert_eq!(at(1_735_689_599, 0), "20241231T235959.000Z");
    }

    #[test]
    fn latest_links_to_the_newest_run() {
        let store = tempfile::tempdir().expect("a folder");
        let names: Vec<_> = (0..3)
            .map(|_| RunDir::create(store.path(), "cart").expect("a folder of its own"))
            .collect();
        names.iter().for_each(|dir| dir.make_latest().expect("a link"));
        names[2].write_json("results.json", &[1]).expect("written");
        let latest = store.path().join("latest").join("results.json");
        assert_eq!(std::fs::read_to_string(latest).expect("through the link"), "[\n  1\n]\n");
        assert_ne!(names[0].path(), names[1].path());
    }

    #[test]
    fn copy_of_latest_is_moved_aside() {
        let store = tempfile::tempdir().expect("a directory");
        let latest = store.path().join("latest");
        std::fs::create_dir_all(latest.join("nodes")).expect("a copy");
        let dir = RunDir::create(store.path(), "cart").expect("a directory");
        dir.make_latest().expect("a link");
        assert_eq!(latest.canonicalize().expect("a target"), dir.path());
        let mut copies = store.path().join("copies").read_dir().expect("the copies");
        assert!(copies.any(|copy| copy.expect("a copy").path().join("nodes").exists()));
    }
}

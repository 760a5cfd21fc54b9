//! The audit of commits: switches the nodes' delay on and off, and collects what they found about
//! fsync and atomicity. `node/src/engine/audit.rs` describes the files.

use std::{fs, io, path::Path};

use cartwheel_campaign::{audit::Audit, cluster_api::Cluster as _};

use crate::cluster::process::ProcessCluster;

impl ProcessCluster {
    /// Creates or removes the file that makes commits slow, and notes the time.
    pub(in crate::cluster::process) fn switch_slow_commits(&self, are_slow: bool) {
        let mut auditor = self.auditor();
        let (Some(auditor), Some(dir)) = (auditor.as_mut(), &self.spec.commit_audit) else {
            return;
        };
        let switch = dir.join("slow");
        if switch.exists() == are_slow {
            return;
        }

        let switched = if are_slow { fs::write(switch, "") } else { fs::remove_file(switch) };
        if let Err(error) = switched {
            auditor.error.get_or_insert(format!("the audit cannot switch slow commits: {error}"));
        }
        let now_ns = self.now().as_nanos() as i64;
        let from_ns = auditor.slow_commits_ns.map_or(now_ns, |[from_ns, _]| from_ns);
        auditor.slow_commits_ns = Some([from_ns, now_ns]);
    }
}

/// Adds the findings of all nodes in `dir` to the audit.
pub(super) fn collect(dir: &Path, audit: &mut Audit) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let Ok(node) = entry.file_name().to_string_lossy().parse() else { continue };
        let text = fs::read_to_string(entry.path())?;
        if text.contains("unsynced") {
            audit.unsynced.push(node);
        }
        if text.contains("split") {
            audit.split.push(node);
        }
        audit.padded_commits += text.matches("padded").count() as u64;
        // A kill may have cut a line short, which only lowers the bound.
        let counts =
            text.lines().filter_map(|line| line.strip_prefix("checked ")?.parse::<u64>().ok());
        audit.synced_commits.insert(node, counts.sum());
    }
    audit.unsynced.sort_unstable();
    audit.split.sort_unstable();
    Ok(())
}

#[cfg(test)]
mod tests {
    use cartwheel_campaign::fault::NodeNumber;

    use super::*;

    #[test]
    fn a_finding_outlasts_the_later_runs_of_its_node() -> io::Result<()> {
        let dir = tempfile::tempdir()?;
        fs::write(dir.path().join("n1"), "split\npadded\nchecked 1\nchecked 16\nchecked 1\n")?;
        fs::write(dir.path().join("n2"), "unsynced\nchecked 1\n")?;
        let mut audit = Audit::default();
        collect(dir.path(), &mut audit)?;
        assert_eq!(audit.synced_commits, [(NodeNumber(0), 18), (NodeNumber(1), 1)].into());
        assert_eq!(audit.unsynced, [NodeNumber(1)]);
        assert_eq!((audit.split, audit.padded_commits), (vec![NodeNumber(0)], 1));
        Ok(())
    }
}

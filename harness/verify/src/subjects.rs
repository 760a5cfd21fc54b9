//! The subjects of the model to which the files of the core belong.

use std::collections::BTreeSet;

/// The subject of the atomic register, which has a model of its own.
pub(crate) const ATOMIC: &str = "atomic";
/// The subject of code that needs time, load or versions, which only the simulator has.
pub(crate) const SIMULATOR: &str = "simulator";
/// The subject of the driver, which the model does not run at all.
pub(crate) const DRIVER: &str = "driver";

/// Subjects, and the files below `protocol/` that concern them. A file without a row belongs to
/// that of its own directory, so a new directory needs a row. Directories with several subjects
/// have none.
const SUBJECTS: &[(&[&str], &[&str])] = &[
    (&[ATOMIC], &["atomic/src"]),
    (&[SIMULATOR], &["atomic/src/executor", "atomic/src/pacing.rs"]),
    (
        &[DRIVER],
        &[
            "driver/src",
            "driver/src/commit",
            "driver/src/control",
            "driver/src/engine",
            "driver/src/shard",
            "driver/src/shard/prefetch",
            "driver/src/startup",
            "driver/src/storage",
        ],
    ),
    (&["barriers"], &["src/replica/repair/barrier"]),
    (&["carts", SIMULATOR], &["src/client/cart"]),
    (&["corruption"], &["src/replica/repair/corruption"]),
    (
        &["garbage-collection"],
        &[
            "src/ring/reap_page.rs",
            "src/replica/repair/purge.rs",
            "src/replica/repair/reaping.rs",
            "src/replica/coordinator/reap.rs",
        ],
    ),
    (
        &["hinted-handoff", "rebalancing", "barriers"],
        &["src/replica/repair/hinted_handoff", "src/replica/repair/transfer.rs"],
    ),
    (&["deltas"], &["src/message/delta.rs", "src/versions/delta.rs", "src/versions/change.rs"]),
    (&["membership"], &["src/membership", "src/membership/machine"]),
    (&["membership", SIMULATOR], &["src/membership/machine/upgrade.rs"]),
    (&["merkle-trees"], &["src/merkle.rs", "src/replica/repair/anti_entropy"]),
    (
        &["quorums", "hinted-handoff"],
        &[
            "src/replica/coordinator/availability.rs",
            "src/replica/coordinator/invariants.rs",
            "src/replica/coordinator/mod.rs",
            "src/replica/coordinator/reads.rs",
            "src/replica/coordinator/timeouts.rs",
            "src/replica/coordinator/writes.rs",
            "src/replica/coordinator/quorum",
            "src/replica/coordinator/reply_to.rs",
        ],
    ),
    (&["rebalancing"], &["src/replica/coordinator/owners.rs"]),
    (
        &["rebalancing", "corruption"],
        &[
            "src/replica/repair/catch_up.rs",
            "src/replica/repair/mod.rs",
            "src/replica/repair/pages.rs",
        ],
    ),
    (&["ring"], &["src/key.rs"]),
    (&["ring", "hinted-handoff"], &["src/ring/fallback.rs"]),
    (&["ring", "quorums"], &["src/bucket.rs", "src/replica/coordinator/forward.rs"]),
    (&["ring", "rebalancing"], &["src/ring", "src/ring/step"]),
    (&["vector-clocks", "carts"], &["src/versions"]),
    (
        &["vector-clocks", "carts", "garbage-collection"],
        &[
            "src/id.rs",
            "src/replica/coordinator/coordinate.rs",
            "src/limits.rs",
            "src/requests/mod.rs",
            "src/requests/request.rs",
            "src/requests/validate.rs",
        ],
    ),
    (
        &[SIMULATOR],
        &[
            "src/client",
            "src/expiry",
            "src/format",
            "src/format/tests",
            "src/latency.rs",
            "src/membership/bootstrap.rs",
            "src/membership/cluster_clock",
            "src/membership/machine/clocks.rs",
            "src/queue",
            "src/replica/stopwatch.rs",
            "src/replica/repair/copies.rs",
            "src/client/retry",
            "src/replica/coordinator/sizes.rs",
            "src/requests/scan.rs",
            "src/serde_fields.rs",
            "src/wire_version.rs",
        ],
    ),
    // These serve the whole data path.
    (
        &["ring", "quorums", "vector-clocks", "hinted-handoff"],
        &[
            "src/replica/admission.rs",
            "src/replica/dispatch.rs",
            "src/config.rs",
            "src/replica/env.rs",
            "src/invariants.rs",
            "src/lib.rs",
            "src/mechanism.rs",
            "src/message",
            "src/mutants.rs",
            "src/record.rs",
            "src/replica/own_copy.rs",
            "src/replica/mod.rs",
            "src/replica/step.rs",
        ],
    ),
];

/// Returns the subjects of these files, whose paths are relative to the root of the workspace, and
/// the files that have none.
pub(crate) fn of(paths: &[String]) -> (BTreeSet<&'static str>, Vec<&str>) {
    let mut subjects = BTreeSet::new();
    let mut unmapped = Vec::new();
    for path in paths {
        match of_file(path) {
            Some(found) => subjects.extend(found),
            None => unmapped.push(path.as_str()),
        }
    }
    (subjects, unmapped)
}

/// Returns whether these files include the atomic register's proposer or record, and besides only
/// tests and other files of its model, such as the list of mutants.
pub(crate) fn are_all_atomic(paths: &[String]) -> bool {
    let is_modelled = |path: &String| of_file(path) == Some(&[ATOMIC]);
    let is_main = |path: &String| path.ends_with("/proposer.rs") || path.ends_with("/record.rs");
    paths.iter().any(is_main)
        && paths.iter().all(|path| is_modelled(path) || path.ends_with("/tests.rs"))
}

/// Returns whether there are changed files, and all of them are the driver's.
pub(crate) fn are_all_driver(paths: &[String]) -> bool {
    !paths.is_empty() && paths.iter().all(|path| path.starts_with("protocol/driver/"))
}

fn of_file(path: &str) -> Option<&'static [&'static str]> {
    let row = |path: &str| SUBJECTS.iter().find(|(_, paths)| paths.contains(&path));
    let path = path.strip_prefix("protocol/")?;
    let (subjects, _) = row(path).or_else(|| row(path.rsplit_once('/')?.0))?;
    Some(subjects)
}

#[cfg(test)]
mod tests {
    use cartwheel_model::presets::Subject;

    use super::*;
    use crate::repository::Repository;

    #[test]
    fn every_file_of_the_core_has_a_subject_and_every_subject_a_file() -> anyhow::Result<()> {
        let repository = Repository::find()?;
        let root = &repository.root;
        for path in SUBJECTS.iter().flat_map(|(_, paths)| *paths) {
            assert!(root.join("protocol").join(path).exists(), "protocol/{path} has moved");
        }
        let paths: Vec<String> = repository.core_sources()?.into_keys().collect();
        let (mut found, unmapped) = of(&paths);
        assert!(unmapped.is_empty(), "add these files to {}: {unmapped:?}", file!());
        found.insert(Subject::CROSSINGS);
        let subjects = Subject::all().iter().map(|subject| subject.name);
        assert_eq!(found, subjects.chain([ATOMIC, DRIVER, SIMULATOR]).collect());
        Ok(())
    }

    #[test]
    fn the_atomic_model_runs_the_proposer_and_its_record_but_not_the_driver() {
        let with = |other| ["protocol/atomic/src/proposer.rs", other].map(str::to_owned);
        assert!(are_all_atomic(&with("protocol/atomic/src/record.rs")));
        assert!(!are_all_atomic(&with("protocol/atomic/src/executor/mod.rs")));
        assert!(are_all_atomic(&with("protocol/atomic/src/executor/tests.rs")));
        assert!(!are_all_atomic(&with("protocol/src/key.rs")));
        assert!(!are_all_atomic(&["protocol/atomic/src/config.rs".to_owned()]));
    }

    #[test]
    fn any_file_of_the_core_beside_the_driver_needs_the_model() {
        let with = |other| ["protocol/driver/src/lib.rs", other].map(str::to_owned);
        assert!(are_all_driver(&with("protocol/driver/src/new/mod.rs")));
        assert!(!are_all_driver(&with("protocol/src/new/mod.rs")));
        assert!(!are_all_driver(&[]));
    }

    #[test]
    fn a_new_directory_does_not_inherit_a_subject() {
        assert_eq!(of_file("protocol/src/versions/new.rs"), Some(&["vector-clocks", "carts"][..]));
        assert_eq!(of_file("protocol/src/versions/new/mod.rs"), None);
        assert_eq!(of_file("protocol/src/replica/repair/new.rs"), None);
    }
}

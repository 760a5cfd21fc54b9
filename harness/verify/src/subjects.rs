//! The subjects of the model to which the files of the core belong.

use std::collections::BTreeSet;

/// The subject of the atomic register, which has a model of its own.
pub(crate) const ATOMIC: &str = "atomic";

/// Subjects by the start of a path below `protocol/`. The first match counts.
const SUBJECTS: &[(&str, &[&str])] = &[
    ("atomic", &[ATOMIC]),
    ("src/key.rs", &["ring"]),
    ("src/layout/fallback.rs", &["ring", "hinted-handoff"]),
    ("src/layout/reap_page.rs", &["garbage-collection"]),
    ("src/layout", &["ring", "rebalancing"]),
    ("src/membership", &["membership"]),
    ("src/merkle.rs", &["merkle-trees"]),
    ("src/message/delta.rs", &["large-objects"]),
    ("src/repair/anti_entropy", &["merkle-trees"]),
    ("src/repair/corruption", &["corruption"]),
    ("src/repair/hint_targets.rs", &["hinted-handoff"]),
    ("src/repair/hints.rs", &["hinted-handoff", "rebalancing"]),
    ("src/repair/purge.rs", &["garbage-collection"]),
    ("src/repair/reaping.rs", &["garbage-collection"]),
    ("src/repair", &["rebalancing", "corruption"]),
    ("src/requests/forward.rs", &["ring", "quorums"]),
    ("src/requests/in_flight/reap.rs", &["garbage-collection"]),
    ("src/requests", &["quorums", "hinted-handoff"]),
    ("src/versions/delta.rs", &["large-objects"]),
    ("src/versions", &["vector-clocks", "carts"]),
    // The remaining files serve the whole data path.
    ("src", &["ring", "quorums", "vector-clocks", "hinted-handoff"]),
];

/// Returns the subjects of these files, whose paths are relative to the root of the workspace.
pub(crate) fn of(paths: &[String]) -> BTreeSet<&'static str> {
    let paths = paths.iter().filter_map(|path| path.strip_prefix("protocol/"));
    let rows = paths.filter_map(|path| SUBJECTS.iter().find(|(start, _)| path.starts_with(start)));
    rows.flat_map(|(_, subjects)| subjects.iter().copied()).collect()
}

#[cfg(test)]
mod tests {
    use cartwheel_model::presets::Subject;

    use super::*;
    use crate::repository::Repository;

    #[test]
    fn existing_paths_lead_to_exactly_the_subjects_of_the_model() -> anyhow::Result<()> {
        let root = Repository::find()?.root;
        let paths: Vec<_> = SUBJECTS.iter().map(|(path, _)| format!("protocol/{path}")).collect();
        for path in &paths {
            assert!(root.join(path).exists(), "{path} has moved");
        }
        let subjects = Subject::all().iter().map(|subject| subject.name);
        assert_eq!(of(&paths), subjects.chain([ATOMIC]).collect());
        Ok(())
    }
}

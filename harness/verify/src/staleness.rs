//! Staleness: whether this binary was built from another core than that of the working tree.
//!
//! Cargo goes by file times. It misses an edit that is saved during a build, a file that is moved
//! into place, and a second checkout that shares the target directory.

use std::collections::BTreeMap;

use crate::repository::CORE;

/// Returns the text of each file of the core that this binary was built from, by its path below
/// the root.
fn built_sources() -> BTreeMap<String, &'static str> {
    let built = [cartwheel_protocol::SOURCES, cartwheel_atomic::SOURCES, cartwheel_driver::SOURCES];
    let mut sources = BTreeMap::new();
    for (directory, files) in CORE.into_iter().zip(built) {
        let package = directory.trim_end_matches("src");
        sources.extend(files.iter().map(|(path, text)| (format!("{package}{path}"), *text)));
    }
    sources
}

/// Returns why this binary cannot verify these sources, and the cure; `None` if it can.
pub(crate) fn doubt(sources: &BTreeMap<String, String>) -> Option<String> {
    let built = built_sources();
    let mut paths = sources.keys().chain(built.keys());
    let path =
        paths.find(|path| sources.get(*path).map(String::as_str) != built.get(*path).copied())?;
    let roots = CORE.map(|directory| format!("{directory}/lib.rs")).join(" ");
    Some(format!(
        "the build is stale: {path} is not what Cargo compiled (run `touch {roots}`, and repeat)"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::repository::Repository;

    #[test]
    fn an_edited_added_or_deleted_file_of_any_crate_makes_the_build_stale() -> anyhow::Result<()> {
        let sources = Repository::find()?.core_sources()?;
        assert_eq!(doubt(&sources), None);
        for directory in CORE {
            for (name, text) in [("lib.rs", Some("edited")), ("new.rs", Some("")), ("lib.rs", None)]
            {
                let path = format!("{directory}/{name}");
                let mut changed = sources.clone();
                changed.remove(&path);
                changed.extend(text.map(|text| (path.clone(), text.to_owned())));
                assert!(doubt(&changed).is_some_and(|why| why.contains(&format!("stale: {path}"))));
            }
        }
        Ok(())
    }
}

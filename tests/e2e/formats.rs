//! Stores and backups of an older format: every command refuses them and changes nothing.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
};

use crate::command::cartwheel;

/// The identity file of a store of format 1.
const OLD_IDENTITY: &str = r#"format = 1
id = "nbf777ef344edd9d3"
name = "n1"
cluster = "bc0c5db49152c779"
engine = "fjall"
checksum = "45eb4cb6e40f4f1c"
"#;

/// Returns every entry below `dir`, with the content of each file.
fn contents(dir: &Path) -> BTreeMap<PathBuf, Option<Vec<u8>>> {
    let mut all = BTreeMap::new();
    for entry in fs::read_dir(dir).expect("a directory") {
        let path = entry.expect("an entry").path();
        if path.is_dir() {
            all.extend(contents(&path));
            all.insert(path, None);
        } else {
            all.insert(path.clone(), Some(fs::read(&path).expect("a file")));
        }
    }
    all
}

fn assert_refused(dir: &Path, arguments: &[&str], expected: &str) {
    let before = contents(dir);
    let (code, said) = cartwheel(arguments);
    assert!(code != 0 && said.contains(expected), "{arguments:?}: {code}: {said}");
    assert_eq!(contents(dir), before, "{arguments:?}");
}

#[test]
fn an_older_store_is_refused_and_left_untouched() {
    let dir = tempfile::tempdir().expect("a directory");
    let store = dir.path().join("n1");
    fs::create_dir_all(store.join("fjall")).expect("a directory");
    // An engine that opened these files would add others, and a node would remove the last two.
    let files = [("fjall/0.jnl", "a journal"), ("clean-shutdown", "i1\n"), ("trees", "trees")];
    for (name, content) in files.into_iter().chain([("node.toml", OLD_IDENTITY)]) {
        fs::write(store.join(name), content).expect("a file");
    }
    let data = store.to_str().expect("a path in UTF-8");
    let backup = dir.path().join("backup").display().to_string();
    let serve = ["serve", "--data", data, "--listen", "127.0.0.1:0"];
    let replace = ["--name", "n1", "--seed", "127.0.0.1:1", "--join", "--discard-unusable-store"];
    for arguments in [
        &serve[..],
        &[&serve[..], &replace].concat(),
        &["backup", "--to", &backup, "--from-stores", data],
    ] {
        assert_refused(&store, arguments, "it has format 1, and this version reads format 3 only");
    }
}

#[test]
fn an_older_backup_is_refused_and_left_untouched() {
    let dir = tempfile::tempdir().expect("a directory");
    let manifest = r#"{ "checksum": "0000000000000000", "backup": { "format": 1 } }"#;
    fs::write(dir.path().join("backup.json"), manifest).expect("a file");
    fs::write(dir.path().join("records-00000.cwb"), "records").expect("a file");
    let backup = dir.path().to_str().expect("a path in UTF-8");
    let restore = ["restore", backup, "--node", "127.0.0.1:1"];
    for arguments in [&["backup", "verify", backup][..], &restore] {
        assert_refused(dir.path(), arguments, "backup format 1; this version reads format 3 only");
    }
}

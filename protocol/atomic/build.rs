//! Lists the crate's source files for its constant `SOURCES`. Each verified crate has a copy of
//! this script, because a checkout may lack symbolic links, and a vendored crate its parent.
//!
//! Cargo decides by file times what to rebuild, so `cargo verify` compares these texts with the
//! working tree. They are read by the same run of rustc that compiles them.

use std::{env, fs, io, path::PathBuf};

fn main() -> io::Result<()> {
    let mut entries = Vec::new();
    let mut pending = vec![PathBuf::from("src")];
    while let Some(path) = pending.pop() {
        // Archivers and editors leave hidden files, such as `._lib.rs`, that are not text.
        if path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b".")) {
            continue;
        }
        if path.is_dir() {
            for entry in fs::read_dir(path)? {
                pending.push(entry?.path());
            }
        } else if path.is_file() && path.extension().is_some_and(|extension| extension == "rs") {
            // Watching the directory would rebuild the workspace for an editor's swap file.
            println!("cargo::rerun-if-changed={}", path.display());
            let file = format!(r#"concat!(env!("CARGO_MANIFEST_DIR"), "/", {path:?})"#);
            entries.push(format!("({path:?}, include_str!({file}))"));
        }
    }

    entries.sort();
    let out = PathBuf::from(env::var_os("OUT_DIR").expect("Cargo sets it"));
    fs::write(out.join("sources.rs"), format!("&[{}]", entries.join(",\n")))
}

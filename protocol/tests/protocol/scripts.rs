//! Golden scripts: the behaviour of a small cluster, as transcripts with one line for each effect.
//!
//! A script in `tests/scripts` consists of commands, `---`, and their output. Its name is a
//! sentence, and its header states the goal. [`crate::script_runner`] lists the commands.
//! `UPDATE_GOLDENFILES=1 cargo test --test protocol scripts` regenerates the transcripts;
//! review the diff before you commit it. If `CARTWHEEL_REVIEW` names a directory,
//! changed transcripts are written there and do not fail. `CARTWHEEL_SKIP_SCRIPTS` names scripts
//! to leave out, one per line. `cargo verify` uses both.

use std::{
    any::Any,
    fmt::{Display, Write as _},
    panic::catch_unwind,
    path::{Path, PathBuf},
};

use crate::script_runner::Runner;

/// The length in characters at which transcript lines are truncated.
const MAX_LINE: usize = 400;

/// Formats one item per line, truncating long lines.
pub(crate) fn lines(items: impl IntoIterator<Item = impl Display>) -> String {
    let mut output = String::new();
    for item in items {
        let line = item.to_string();
        match line.char_indices().nth(MAX_LINE) {
            Some((end, _)) => {
                let cut = line.len() - end;
                writeln!(output, "{}… {cut} more bytes", &line[..end])
                    .expect("writing to a string");
            }
            None => writeln!(output, "{line}").expect("writing to a string"),
        }
    }
    output
}

/// Runs a script and compares its output with the recorded transcript.
fn check_script(path: &Path) -> Result<(), String> {
    let text = std::fs::read_to_string(path).map_err(|error| error.to_string())?;
    if !text.starts_with("# ") {
        return Err("missing header comment with the script's goal".to_owned());
    }
    let run = || match std::env::var_os("CARTWHEEL_REVIEW") {
        Some(directory) => write_if_changed(path, &text, Path::new(&directory)),
        None => goldenscript::run(&mut Runner::default(), path),
    };
    match catch_unwind(run) {
        Ok(Ok(())) => Ok(()),
        Ok(Err(error)) => Err(error.to_string()),
        Err(panic) => Err(panic_message(&*panic)),
    }
}

/// Writes a script's new transcript, or the error that ends it, to `directory` if it has changed.
fn write_if_changed(path: &Path, text: &str, directory: &Path) -> std::io::Result<()> {
    let new = goldenscript::generate(&mut Runner::default(), text);
    let new = new.unwrap_or_else(|error| format!("{error}\n"));
    if new == text {
        return Ok(());
    }
    std::fs::write(directory.join(path.file_name().expect("a script is a file")), new)
}

fn panic_message(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    text.or(panic.downcast_ref::<&str>().copied()).unwrap_or("a panic without a message").to_owned()
}

fn script_paths() -> Vec<PathBuf> {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/scripts");
    let files = std::fs::read_dir(directory).expect("the script directory is readable");
    let mut paths: Vec<PathBuf> =
        files.map(|file| file.expect("a script's name can be read").path()).collect();
    let skipped = std::env::var("CARTWHEEL_SKIP_SCRIPTS").unwrap_or_default();
    paths.retain(|path| !skipped.lines().any(|name| path.ends_with(name)));
    paths.sort();
    paths
}

#[test]
fn every_script_prints_its_transcript() {
    let check =
        |path: PathBuf| check_script(&path).err().map(|why| format!("{}: {why}", path.display()));
    let failures: Vec<String> = script_paths().into_iter().filter_map(check).collect();
    assert!(failures.is_empty(), "{} scripts fail:\n{}", failures.len(), failures.join("\n"));
}

#[test]
fn changed_transcript_is_detected() {
    let script = "cluster nodes=3\n---\nowners n1(a) n2(a) n3(a); fallbacks\n";
    let run =
        |script| goldenscript::generate(&mut Runner::default(), script).expect("a valid script");
    assert_eq!(run(script), script);
    let changed = script.replace("n2", "n9");
    assert_ne!(run(&changed), changed);
}

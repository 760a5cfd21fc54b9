//! Saved runs. Each keeps its program, so that a later run can take turns with it: figures of
//! another day say more about the machine than about the code.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::Context as _;
use serde_json::{Value as Json, json};

use super::{BenchArgs, Report};

/// The folder of all saved runs.
const FOLDER: &str = "store/bench";

/// Parses the name of a run that was saved.
pub(super) fn parse_saved(name: &str) -> Result<String, String> {
    read(name).map(|_| name.to_owned()).map_err(|error| format!("{error:#}; --save makes it"))
}

/// Saves a report and the program that made it.
pub(super) fn write(
    name: &str,
    args: &BenchArgs,
    program: &Path,
    report: &Report,
) -> anyhow::Result<()> {
    let folder = Path::new(FOLDER).join(name);
    let run = json!({
        "commit": output_of("git", &["describe", "--always", "--dirty"]),
        "date": output_of("date", &["-u", "+%FT%TZ"]),
        "machine": output_of("uname", &["-srm"]),
        "seed": args.seed,
        "node-options": args.node_option,
        "report": report,
    });
    fs::create_dir_all(&folder)
        .and_then(|()| fs::copy(program, folder.join("cartwheel")))
        .and_then(|_| fs::write(folder.join("run.json"), format!("{run:#}\n")))
        .with_context(|| folder.display().to_string())
}

/// Returns the program of a saved run, and the options of its nodes.
pub(super) fn read(name: &str) -> anyhow::Result<(PathBuf, Vec<(String, String)>)> {
    let file = Path::new(FOLDER).join(name).join("run.json");
    let run = fs::read(&file).with_context(|| file.display().to_string())?;
    let options = serde_json::from_slice::<Json>(&run)?["node-options"].clone();
    Ok((file.with_file_name("cartwheel"), serde_json::from_value(options)?))
}

/// The line that a program prints; `None` if it is not there or fails.
fn output_of(program: &str, arguments: &[&str]) -> Option<String> {
    let output = Command::new(program).args(arguments).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

//! `--binary`: identifies the binary on which the nodes start, and checks that it is compatible
//! with the harness's own.

use std::{ops::RangeInclusive, path::Path, process::Stdio, time::Duration};

use anyhow::{Context as _, bail, ensure};
use cartwheel_campaign::driver::{Binaries, Binary, CampaignPlan};
use tokio::{process::Command, time::timeout};

use super::args::CampaignArgs;
use crate::{backend::Backend, fault::Nemesis, runtime};

/// The timeout of `--version`.
const VERSION_WITHIN: Duration = Duration::from_secs(30);

/// Returns the two binaries of a campaign with `--binary` or the nemesis `upgrade`. `own` is the
/// harness's, which is also the old one unless `--binary` is given.
///
/// # Errors
/// Fails if the file is not a compatible Cartwheel binary.
pub(super) fn identify(
    args: &CampaignArgs,
    plan: &CampaignPlan,
    own: &Path,
) -> anyhow::Result<Option<Binaries>> {
    let upgrades = plan.schedule.nemeses().contains(&Nemesis::UPGRADE);
    let Some(path) = args.binary.as_deref().or(upgrades.then_some(own)) else { return Ok(None) };
    ensure!(args.on == Backend::Processes, "--binary needs --on processes");
    let invalid = || format!("invalid value '{}' for --binary", path.display());
    let runtime = runtime::of_one_thread()?;
    let (old, theirs) = runtime.block_on(inspect(path)).with_context(invalid)?;
    let (new, ours) = runtime.block_on(inspect(own)).context("cannot identify this binary")?;
    ensure!(
        theirs.start() <= ours.end() && ours.start() <= theirs.end(),
        "{}: it supports formats {} to {} and this binary {} to {}; expected a version that has \
         a format in common with this one",
        invalid(),
        theirs.start(),
        theirs.end(),
        ours.start(),
        ours.end()
    );
    Ok(Some(Binaries { old, new }))
}

/// Runs `--version`, and returns the binary with the range of formats that it supports.
async fn inspect(path: &Path) -> anyhow::Result<(Binary, RangeInclusive<u8>)> {
    let path = path.canonicalize().context("expected the path of a Cartwheel binary")?;
    let mut command = Command::new(&path);
    let output = command.arg("--version").stdin(Stdio::null()).kill_on_drop(true).output();
    let output = timeout(VERSION_WITHIN, output)
        .await
        .with_context(|| format!("--version did not end within {VERSION_WITHIN:?}"))?
        .context("expected an executable Cartwheel binary")?;
    let text = String::from_utf8_lossy(&output.stdout);
    let line = text.lines().next().unwrap_or_default();
    let Some((version, formats)) = parse_version(line).filter(|_| output.status.success()) else {
        bail!(
            "expected a Cartwheel binary, whose --version prints 'cartwheel VERSION (formats A to \
             B on the wire …)'; it printed '{line:.80}' ({})",
            output.status
        );
    };
    Ok((Binary { path, version: version.to_owned() }, formats))
}

/// Parses `cartwheel 0.4.0 (formats 3 to 4 on the wire and on disk)`.
fn parse_version(line: &str) -> Option<(&str, RangeInclusive<u8>)> {
    let (version, formats) = line.strip_prefix("cartwheel ")?.split_once(" (formats ")?;
    let (oldest, newest) = formats.split_once(" on the wire")?.0.split_once(" to ")?;
    Some((version, oldest.parse().ok()?..=newest.parse().ok()?))
}

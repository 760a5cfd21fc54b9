//! The binaries of a campaign: the harness's own, and that of `--binary`, which must be compatible.

use std::{ops::RangeInclusive, path::Path, process::Stdio, time::Duration};

use anyhow::{Context as _, bail, ensure};
use cartwheel_campaign::{
    executor::{Binaries, Binary, CampaignPlan},
    fault::Nemesis,
};
use tokio::{process::Command, time::timeout};

use super::args::{BadArguments, CampaignSpec};
use crate::{pinned::PinnedBinary, runtime};

/// The timeout of `--version`.
const VERSION_WITHIN: Duration = Duration::from_secs(30);

/// The builds that all campaigns of one command test.
pub(super) struct Builds {
    pub(super) own: PinnedBinary,
    /// The file of `--binary`.
    other: Option<PinnedBinary>,
}

impl Builds {
    pub(super) fn pin(spec: &CampaignSpec) -> anyhow::Result<Self> {
        let other = spec.args.binary.as_deref().map(|path| {
            PinnedBinary::open(path).map_err(|why| {
                let allowed = format!("the path of a Cartwheel binary: {why}");
                BadArguments::field("--binary", path.display(), allowed)
            })
        });
        let own = PinnedBinary::own().context("cannot open this binary")?;
        Ok(Self { own, other: other.transpose()? })
    }

    /// Returns the binary on which the nodes start.
    pub(super) fn first(&self) -> &PinnedBinary {
        self.other.as_ref().unwrap_or(&self.own)
    }

    /// Returns the versions of a campaign with `--binary` or the nemesis `upgrade`.
    ///
    /// # Errors
    /// Fails if the file is not a compatible Cartwheel binary.
    pub(super) fn identify(&self, plan: &CampaignPlan) -> anyhow::Result<Option<Binaries>> {
        if self.other.is_none() && !plan.schedule.nemeses().contains(&Nemesis::UPGRADE) {
            return Ok(None);
        }
        let invalid =
            || format!("invalid value '{}' for --binary", self.first().source().display());
        let runtime = runtime::of_one_thread()?;
        let (old, theirs) = runtime.block_on(inspect(self.first())).with_context(invalid)?;
        let (new, ours) =
            runtime.block_on(inspect(&self.own)).context("cannot identify this binary")?;
        ensure!(
            theirs.start() <= ours.end() && ours.start() <= theirs.end(),
            "{}: it supports formats {} to {} and this binary {} to {}; expected a version that \
             has a format in common with this one",
            invalid(),
            theirs.start(),
            theirs.end(),
            ours.start(),
            ours.end()
        );
        Ok(Some(Binaries { old, new }))
    }
}

/// Pins a Cartwheel binary that runs campaigns by itself, so its formats may be any.
pub(super) fn pin_harness(path: &Path) -> anyhow::Result<PinnedBinary> {
    let binary = PinnedBinary::open(path).context("expected the path of a Cartwheel binary")?;
    runtime::of_one_thread()?.block_on(inspect(&binary))?;
    Ok(binary)
}

/// Runs `--version`, and returns the binary with the range of formats that it supports.
async fn inspect(binary: &PinnedBinary) -> anyhow::Result<(Binary, RangeInclusive<u8>)> {
    let mut command = Command::new(binary.path());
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
    Ok((Binary { path: binary.source().to_owned(), version: version.to_owned() }, formats))
}

/// Parses `cartwheel 0.4.0 (formats 3 to 4 on the wire and on disk)`.
fn parse_version(line: &str) -> Option<(&str, RangeInclusive<u8>)> {
    let (version, formats) = line.strip_prefix("cartwheel ")?.split_once(" (formats ")?;
    let (oldest, newest) = formats.split_once(" on the wire")?.0.split_once(" to ")?;
    Some((version, oldest.parse().ok()?..=newest.parse().ok()?))
}

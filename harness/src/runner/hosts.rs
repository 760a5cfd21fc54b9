//! `--hosts`: the leases around a campaign.

use std::path::Path;

use anyhow::Context as _;
use cartwheel_campaign::{
    executor::{Stop, Totals},
    progress::say,
    words::counted,
};
use cartwheel_checker::Verdict;

use super::args::{BadArguments, CampaignSpec};
use crate::cluster::process::Leases;

/// Runs a campaign while it holds the leases on its hosts, if it has any, and copies `binary` to
/// them. A valid campaign fails if a host does not confirm its cleanup.
pub(super) async fn with_leases(
    spec: &CampaignSpec,
    binary: &Path,
    stop: &Stop,
    campaign: impl Future<Output = anyhow::Result<Totals>>,
) -> anyhow::Result<Totals> {
    let Some(hosts) = spec.platform.hosts() else { return campaign.await };
    let count = counted(hosts.count().into(), "host");
    say(&format!("copying the binary to {count}"));
    let leases = stop.unless(Leases::acquire(hosts, binary)).await.context("interrupted")?;
    let leases = leases.map_err(|why| BadArguments(format!("--hosts: {why:#}")))?;
    let outcome = campaign.await;
    let is_valid = outcome.as_ref().is_ok_and(|totals| totals.verdict == Verdict::Valid);
    match leases.release().await {
        Ok(()) => say(&format!("removed all nodes, rules and files from {count}")),
        Err(error) if is_valid => return Err(error),
        Err(error) => say(&format!("{error:#}")),
    }
    outcome
}

#[cfg(test)]
mod tests {
    use crate::runner::args::tests::resolve;

    fn refusal(flags: &str) -> Option<String> {
        let host = |n| format!("[[host]]\ncommand = ['false']\naddress = '192.0.2.{n}'\n");
        let file = tempfile::NamedTempFile::new().expect("a file");
        std::fs::write(&file, [1, 2, 3].map(host).concat()).expect("it is written");
        let spec =
            resolve(&format!("--hosts {} {flags}", file.path().display())).expect("valid flags");
        assert_eq!(spec.nodes, 3);
        spec.plan(1).err().map(|error| error.to_string())
    }

    #[test]
    fn what_hosts_cannot_do_is_refused_by_name() {
        assert_eq!(refusal("--nemesis kill,pause,partition,loss"), None);
        assert_eq!(refusal("--workload cas-register"), None);
        for (flags, name) in [
            ("--nemesis kill,power", "'power'"),
            ("--nemesis client-cut", "'client-cut'"),
            ("--nemesis slow", "'slow'"),
        ] {
            let error = refusal(flags).expect(flags);
            assert!(error.contains(name) && error.contains("with --hosts"), "{error}");
        }
    }
}

//! `failure.json`: what `--shrink` and `compare` need to know about an invalid campaign.

use std::{collections::BTreeMap, path::Path};

use serde::{Deserialize, Serialize};

use super::{
    explained::{Explained, Finished},
    property::Status,
    summary::Summary,
};
use crate::run_dir::read_json;

/// How a campaign was run, and how it failed.
#[derive(Debug, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct Failure {
    /// The command that repeats the campaign.
    pub command: String,
    /// The flags that repeat it with another schedule.
    pub flags: Vec<String>,
    /// The violated properties in the order of the verdict, after the simulator's invariant if any.
    pub violated: Vec<String>,
    /// The number of anomalies in each second since the first operation.
    pub anomalies_by_second: BTreeMap<u64, u64>,
}

impl Failure {
    /// The name of the file in a campaign's directory.
    pub const FILE: &str = "failure.json";

    /// Reads the file of the campaign in `dir`.
    pub fn read(dir: &Path) -> anyhow::Result<Self> {
        read_json(&dir.join(Self::FILE))
    }

    pub(crate) fn new(
        campaign: &Finished<'_, impl Explained>,
        summary: &Summary,
        flags: Vec<String>,
    ) -> Self {
        let Finished { results, history, .. } = *campaign;
        // A violation begins with the name of its invariant.
        let invariant =
            results.judged.ending.violation.iter().filter_map(|text| text.split(':').next());
        let properties = summary.properties.iter().filter(|of| of.status == Status::Violated);
        let violated = invariant.chain(properties.map(|of| of.claim)).map(str::to_owned).collect();

        let began_ns = history.began_ns.unwrap_or(0);
        let mut anomalies_by_second = BTreeMap::new();
        for time_ns in &summary.diagnosis.times_ns {
            let second = time_ns.abs_diff(began_ns) / 1_000_000_000;
            *anomalies_by_second.entry(second).or_default() += 1;
        }
        Self { command: results.command.clone(), flags, violated, anomalies_by_second }
    }
}

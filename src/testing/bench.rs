//! `cartwheel bench`: throughput and latency.

use cartwheel_harness::bench::{self, BenchArgs};

use crate::{
    binary,
    exit::{Exit, Failure},
    operating::serve,
    output,
};

/// Measures, and prints the report.
pub(crate) fn run(args: &BenchArgs) -> Result<Exit, Failure> {
    serve::check_node_options(&args.node_option)?;
    args.check().map_err(Failure::arguments)?;
    let report = bench::run(args, &binary::path()?)
        .map_err(|error| Failure::crashed(format!("{error:#}")))?
        .ok_or_else(|| Failure::new(Exit::Unknown, "interrupted"))?;
    if args.json {
        output::json(&report)?;
    } else {
        output::line(report.table());
    }
    Ok(Exit::Done)
}

//! `cartwheel bench`: throughput and latency, with a raw log in the same run as baseline.

use std::{io, path::Path};

use cartwheel_harness::bench::{self, Append, BenchArgs};
use cartwheel_node::engine::rawlog::RawLog;

use crate::{
    exit::{Exit, Failure},
    output, program, serve,
};

/// Measures, and prints the report.
pub(crate) fn run(args: &BenchArgs) -> Result<Exit, Failure> {
    serve::check_node_options(&args.node_option)?;
    let report = bench::run(args, &program::path()?, &raw_log)
        .map_err(|error| Failure::crashed(format!("{error:#}")))?;
    if args.json {
        output::json(&report)?;
    } else {
        output::line(report.table());
    }
    if let Some(percent) = args.fail_on_regression
        && report.standings.iter().any(|standing| standing.shows_regression(percent))
    {
        return Err(Failure::new(Exit::Failed, format!("more than {percent}% below the baseline")));
    }
    Ok(Exit::Done)
}

/// The baseline of durable writes: an append-only file with group commit.
fn raw_log(path: &Path) -> io::Result<Append> {
    let log = RawLog::create(path)?;
    Ok(Box::new(move |bytes| log.append(bytes)))
}

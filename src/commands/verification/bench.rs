//! `cartwheel bench`: throughput and latency.

use cartwheel_harness::bench::{self, BenchArgs, Row};

use crate::{
    binary,
    commands::admin::serve,
    connect::Certificate,
    exit::{Exit, Failure},
    output,
};

/// Arguments of `cartwheel bench`.
#[derive(clap::Args)]
#[command(mut_arg("tls", |tls| tls.hide_short_help(true)))]
pub(crate) struct Args {
    #[command(flatten)]
    bench: BenchArgs,
    #[command(flatten)]
    certificate: Certificate,
}

/// Measures, and prints the report.
pub(crate) fn run(Args { bench: args, certificate }: &Args) -> Result<Exit, Failure> {
    serve::check_node_options(&args.node_option)?;
    args.check().map_err(Failure::arguments)?;
    if certificate.is_explicit() && args.against.is_empty() {
        return Err(Failure::arguments("--tls needs --against"));
    }
    let tls = if args.against.is_empty() { None } else { certificate.read()? };
    // This is no error, because the certificate comes from the environment.
    if args.against.is_empty() && Certificate::dir_from_env().is_some() {
        output::warning("TLS is used only with --against");
    }
    if !cartwheel_node::IS_OPTIMIZED {
        output::warning("an unoptimized build is several times slower; measure a --release build");
    }

    let report = bench::run(args, binary::pin()?.path(), tls)
        .map_err(|error| Failure::crashed(format!("{error:#}")))?
        .ok_or_else(|| Failure::new(Exit::Unknown, "interrupted"))?;
    if args.json {
        output::json(&report)?;
    } else {
        output::line(report.table());
    }

    let Some(Row { operation, ok_count, failed_count, unsent_count, .. }) = report.first_invalid()
    else {
        return Ok(Exit::Done);
    };
    let counts = format!("{ok_count} ok, {failed_count} failed, {unsent_count} not sent");
    Err(Failure::new(
        Exit::Unknown,
        format!("too few {operation} requests succeeded, or failures took half the time: {counts}"),
    ))
}

//! The standalone binary of the model. It does not depend on the node, so it builds quickly after a
//! change of the protocol.

use std::{
    io::{self, Write as _},
    process::ExitCode,
};

use cartwheel_model::cli::{Args, run};
use cartwheel_text::{PrintableWriter, printable};
use clap::Parser;

/// Model-check Cartwheel's protocol in every reachable state of small clusters
#[derive(Parser)]
#[command(name = "cartwheel-model", version, max_term_width = 100)]
struct Line {
    #[command(flatten)]
    args: Args,
}

fn main() -> ExitCode {
    let mut out = PrintableWriter::new(io::stdout());
    // Nothing can be done if even an error cannot be printed.
    let code = match Line::try_parse().map(|line| run(&line.args.in_checkout(), &mut out)) {
        Ok(Ok(outcome)) => outcome.code(),
        Ok(Err(error)) => {
            let _ = writeln!(io::stderr(), "error: {}", printable(&error.to_string()));
            error.code()
        }
        Err(usage) => {
            let _ = usage.print();
            if usage.use_stderr() { 254 } else { 0 }
        }
    };
    ExitCode::from(code)
}

//! `cartwheel simulate` as a binary of its own, which builds without the node.

use std::{
    io::{self, Write as _},
    process::ExitCode,
};

use cartwheel_allocator as _;
use cartwheel_campaign::progress::{output_error, record_output};
use cartwheel_scenarios::SimulateArgs;
use cartwheel_text::printable;
use clap::Parser;

/// Exit code for unusable arguments. Clap's own code, 2, means an unknown verdict here.
const BAD_ARGUMENTS: u8 = 254;
/// Exit code for a success whose output was lost.
const CRASHED: u8 = 255;

/// Runs fault-injection campaigns on simulated clusters, one for each seed.
#[derive(Parser)]
#[command(name = "cartwheel-simulate", version, max_term_width = 100)]
struct Cli {
    #[command(flatten)]
    args: SimulateArgs,
}

fn main() -> ExitCode {
    // If an error cannot be printed, the exit code still reports it.
    let code = match Cli::try_parse() {
        Ok(Cli { mut args }) => {
            args.is_standalone = true;
            cartwheel_scenarios::run(&args).unwrap_or_else(|error| {
                let _ = writeln!(io::stderr(), "error: {}", printable(&format!("{error:#}")));
                BAD_ARGUMENTS
            })
        }
        Err(error) => {
            record_output(error.print());
            if error.use_stderr() { BAD_ARGUMENTS } else { 0 }
        }
    };
    if let Some(error) = output_error() {
        let _ = writeln!(io::stderr(), "error: {error}");
        if code == 0 {
            return ExitCode::from(CRASHED);
        }
    }
    ExitCode::from(code)
}

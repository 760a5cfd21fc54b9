//! `cartwheel campaign`: runs a workload against a live cluster under a seeded fault schedule, and
//! checks the history.

use cartwheel_harness::runner::{self, CampaignArgs};

use crate::{
    binary,
    connect::parse_address,
    exit::{Exit, Failure},
    operating::serve,
};

/// Runs the campaign, which prints its progress and verdict.
pub(crate) fn run(args: &CampaignArgs) -> Result<Exit, Failure> {
    for address in &args.running.against {
        let invalid = |why| format!("invalid value '{address}' for --against: {why}");
        parse_address(address).map_err(|why| Failure::arguments(invalid(why)))?;
    }
    serve::check_node_options(&args.node_options())?;
    let args = args.clone().with_command_line(std::env::args_os()).map_err(Failure::arguments)?;
    let outcome = runner::run(&args, &binary::path()?);
    let exit = Exit::of_code(outcome.exit_code);
    match outcome.error {
        Some(error) => Err(Failure::new(exit, error)),
        None => Ok(exit),
    }
}

//! `cartwheel campaign`: runs a workload against a live cluster under a seeded fault schedule, and
//! checks the history.

use std::{io::ErrorKind, path::Path};

use cartwheel_campaign::workload::{CART_BUCKET, CUSTOM_CART_BUCKET};
use cartwheel_harness::{
    cluster::process::{StoreContents, Unreadable},
    runner::{self, CampaignArgs, Outcome},
};
use cartwheel_node::{IS_OPTIMIZED, Salvage, StoreError};

use crate::{
    commands::admin::serve,
    connect::{Certificate, parse_address},
    exit::{Exit, Failure},
};

/// Runs the campaign, which prints its progress and verdict.
pub(crate) fn run(args: CampaignArgs) -> Result<Exit, Failure> {
    args.maybe_unlink_latest().map_err(|error| Failure::crashed(format!("{error:#}")))?;
    let args = args.with_default_tls(Certificate::dir_from_env());
    let spec = args.resolve(std::env::args_os(), !IS_OPTIMIZED).map_err(Failure::arguments)?;
    for address in spec.against() {
        let invalid = |why| format!("invalid value '{address}' for --against: {why}");
        parse_address(address).map_err(|why| Failure::arguments(invalid(why)))?;
    }
    serve::check_node_options(&spec.node_options())?;

    conclude(runner::run(&spec, read_store))
}

/// Returns the exit code and the error of an outcome.
pub(super) fn conclude(outcome: Outcome) -> Result<Exit, Failure> {
    let exit = Exit::of_code(outcome.exit_code);
    match outcome.error {
        Some(error) => Err(Failure::new(exit, error)),
        None => Ok(exit),
    }
}

/// Reads the carts of a store for the audit, as a salvage would.
fn read_store(data: &Path, scratch: &Path) -> Result<StoreContents, Unreadable> {
    let store = match Salvage::open_snapshot(data, scratch) {
        Ok(store) => store,
        // A missing file is a property of the store, such as one that has never been opened.
        Err(StoreError::Engine(error))
            if error.os_error().is_some_and(|error| error.kind() != ErrorKind::NotFound) =>
        {
            return Err(Unreadable::OsError(error.to_string()));
        }
        Err(why) => return Err(Unreadable::CannotOpen(why.to_string())),
    };
    let carts = store
        .records()
        .filter(|(place, _)| [CART_BUCKET, CUSTOM_CART_BUCKET].contains(&place.key.bucket.as_str()))
        .map(|(place, cart)| (String::from_utf8_lossy(&place.key.name).into_owned(), cart))
        .collect();
    if let Some(error) = store.os_error() {
        return Err(Unreadable::OsError(error.to_owned()));
    }
    Ok(StoreContents {
        carts,
        has_served: store.view().is_some(),
        corruption: store.corruption([]),
    })
}

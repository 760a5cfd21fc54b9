//! `cartwheel store`: work on the store of a node that is stopped.

use std::path::PathBuf;

use cartwheel_node::{config::EngineKind, convert_store};

use crate::{
    exit::{Exit, Failure},
    output,
};

/// The number of entries between two lines of progress.
const TELL_EVERY: u64 = 500_000;

/// Arguments of `cartwheel store`.
#[derive(clap::Args)]
#[command(after_help = "Example:
  cartwheel store convert --data /var/lib/cartwheel --to fjall")]
pub(crate) struct Args {
    #[command(subcommand)]
    action: Action,
}

#[derive(clap::Subcommand)]
enum Action {
    /// Move the records to another engine. The node keeps its id; the disk needs room for both
    Convert {
        /// The folder of the store
        #[arg(long)]
        data: PathBuf,
        /// sled or fjall
        #[arg(long, value_name = "ENGINE", value_parser = parse_engine)]
        to: EngineKind,
    },
}

fn parse_engine(name: &str) -> Result<EngineKind, &'static str> {
    let mut kinds = EngineKind::ON_DISK.into_iter();
    kinds.find(|kind| kind.to_string() == name).ok_or("allowed is sled or fjall")
}

/// Converts a store.
pub(crate) fn run(Args { action: Action::Convert { data, to } }: &Args) -> Result<Exit, Failure> {
    let mut told = 0;
    let progress = |count| {
        if count >= told + TELL_EVERY {
            told = count;
            output::line(format_args!("{count} entries …"));
        }
    };
    let moved =
        convert_store(data, *to, progress).map_err(|why| Failure::new(Exit::Failed, why))?;
    let moved =
        moved.map_or("nothing to move".to_owned(), |count| format!("{count} entries moved"));
    output::line(format_args!("{moved}; serve it with --engine {to}"));
    Ok(Exit::Done)
}

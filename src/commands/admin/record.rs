//! `cartwheel record`: an operator's commands for a single record.

use cartwheel_client::{Options, Target as Coordinator};
use cartwheel_protocol::id::NodeId;
use serde_json::json;

use crate::{
    commands::admin::member::find,
    connect::{KeyFormat, Target, block_on, failure},
    exit::{Exit, Failure},
    output,
};

/// Arguments of `cartwheel record`.
#[derive(clap::Args)]
#[command(after_help = "Example:
  cartwheel record accept-loss carts ann --at n3

A corrupt record is repaired automatically as long as enough other replicas have it. Otherwise it
stays corrupt: strict reads of it fail, and `status` and `wait` keep reporting it. Accepting the
loss keeps everything that any replica still has. Data that existed only in the corrupt copies is
lost permanently.")]
pub(crate) struct RecordArgs {
    #[command(subcommand)]
    command: RecordCommand,
}

#[derive(clap::Subcommand)]
enum RecordCommand {
    /// Accept the loss of data that existed only in the corrupt copies of a record
    AcceptLoss {
        /// Bucket of the record
        bucket: String,
        /// Key of the record
        key: String,
        #[command(flatten)]
        format: KeyFormat,
        /// Node whose copy is corrupt, by name or id
        #[arg(long, value_name = "NODE")]
        at: String,
        #[command(flatten)]
        target: Target,
    },
}

/// Runs `cartwheel record`.
pub(crate) fn run(args: &RecordArgs) -> Result<Exit, Failure> {
    let RecordCommand::AcceptLoss { bucket, key, format, at, target } = &args.command;
    let key_bytes = format.bytes(key)?;
    block_on(async {
        let client = target.connect().await?;
        let members = client.members(target.timeout).await.map_err(failure)?;
        let row = find(&members, at)?;
        let owner = Coordinator::Only(NodeId(row.node));
        let options = Options::bucket(bucket).with_timeout(target.timeout).at(owner);
        let held = client.accept_loss(&key_bytes, &options).await.map_err(failure)?;
        let name = &row.name;
        let left = held.content;
        if target.json {
            output::json(&json!({ "node": name, "entries": left }))?;
        } else {
            output::line(format!("accepted the loss of the corrupt copies of {bucket}/{key}"));
            output::line(format!(
                "{name} keeps {left} surviving values or additions, and the other replicas repair \
                 from it"
            ));
        }
        Ok(Exit::Done)
    })
}

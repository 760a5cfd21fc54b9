//! `cartwheel ring`: which nodes store which partitions.

use cartwheel_client::{
    members::name_order,
    service::{Directory, MemberEntry},
};
use cartwheel_protocol::{
    bucket::BucketName,
    id::NodeId,
    key::{Key, Partition},
};
use serde_json::json;

use crate::{
    connect::{KeyFormat, Target, block_on, no_bucket},
    exit::{Exit, Failure},
    output,
};

/// Arguments of `cartwheel ring`.
#[derive(clap::Args)]
#[command(after_help = "Examples:
  cartwheel ring                       # each member's share of the ring
  cartwheel ring ann --bucket carts    # the primary replicas of one key

`slots` counts the partition replicas that a node stores, and `first` the partitions whose
preference list it heads.")]
pub(crate) struct Args {
    /// Show this key's partition and primary replicas
    key: Option<String>,
    #[command(flatten)]
    format: KeyFormat,
    /// Bucket of the key
    #[arg(long, default_value = "default", value_name = "NAME")]
    bucket: String,
    #[command(flatten)]
    target: Target,
}

/// Prints the layout, or the owners of one key.
pub(crate) fn run(args: &Args) -> Result<Exit, Failure> {
    let key = args.key.as_deref().map(|key| args.format.bytes(key)).transpose()?;
    block_on(async {
        let directory = args.target.directory().await?;
        match &key {
            Some(key) => print_key(&directory, &args.bucket, key, args.target.json),
            None => print_members(&directory, args.target.json),
        }
    })
}

/// Prints the partition and the owners of a key.
fn print_key(
    directory: &Directory,
    bucket: &str,
    key: &[u8],
    as_json: bool,
) -> Result<Exit, Failure> {
    let names = || no_bucket(directory, bucket);
    let known = directory.bucket(bucket).ok_or_else(names)?;
    let name = BucketName::new(&known.name).ok_or_else(names)?;
    let key = Key::new(name, key);
    let owners = directory.owners(&key);
    let partition = directory.partition(&key).unwrap_or(Partition(0));
    if as_json {
        let owners: Vec<&str> = owners.iter().map(|seat| seat.name.as_str()).collect();
        output::json(&json!({ "partition": partition.0, "owners": owners }))?;
        return Ok(Exit::Done);
    }
    output::line(format!("{key} is in partition {} of {}", partition.0, directory.partitions));
    owners.iter().for_each(|seat| output::line(format!("  {seat}")));
    Ok(Exit::Done)
}

/// Prints how much every member owns.
fn print_members(directory: &Directory, as_json: bool) -> Result<Exit, Failure> {
    let owned = |index: usize| {
        directory.owners.iter().filter(|owner| usize::from(**owner) == index).count()
    };
    let first = |index: usize| {
        let width = usize::from(directory.width.max(1));
        directory.owners.iter().step_by(width).filter(|o| usize::from(**o) == index).count()
    };
    let mut seats: Vec<(usize, &MemberEntry)> = directory.members.iter().enumerate().collect();
    seats.sort_by(|(_, a), (_, b)| name_order(&a.name, &b.name));
    if as_json {
        let member = |(index, seat): (usize, &MemberEntry)| {
            json!({ "name": seat.name, "id": NodeId(seat.node).to_string(), "zone": seat.zone,
                "address": seat.address, "weight": seat.weight, "slots": owned(index),
                "first": first(index) })
        };
        let members: Vec<_> = seats.into_iter().map(member).collect();
        output::json(&json!({ "layout": directory.layout, "members": members }))?;
        return Ok(Exit::Done);
    }
    output::line(format!(
        "layout {}, {} partitions, {} replicas each",
        directory.layout, directory.partitions, directory.width
    ));
    output::line(format!(
        "{:<10} {:<6} {:>6} {:>6} {:>6}  address",
        "name", "zone", "weight", "slots", "first"
    ));
    for (index, seat) in seats {
        output::line(format!(
            "{:<10} {:<6} {:>6} {:>6} {:>6}  {}",
            seat.name,
            seat.zone,
            seat.weight,
            owned(index),
            first(index),
            seat.address
        ));
    }
    Ok(Exit::Done)
}

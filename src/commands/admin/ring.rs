//! `cartwheel ring`: which nodes store which partitions.

use cartwheel_client::{members::name_order, service::Directory};
use cartwheel_protocol::{
    key::{Key, Partition},
    ring::Member,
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
    let known = directory.bucket(bucket).ok_or_else(|| no_bucket(directory, bucket))?;
    let key = Key::new(known.name.clone(), key);
    let owners = directory.owners(&key);
    let partition = directory.view.partitions().of(&key);
    if as_json {
        let owners: Vec<&str> = owners.iter().map(|seat| &*seat.name).collect();
        output::json(&json!({ "partition": partition.0, "owners": owners }))?;
        return Ok(Exit::Done);
    }
    output::line(format!("{key} is in partition {} of {}", partition.0, directory.partitions()));
    for Member { name, id, address, .. } in owners {
        output::line(format!("  {name} {id} ({address})"));
    }
    Ok(Exit::Done)
}

/// Prints how much every member owns.
fn print_members(directory: &Directory, as_json: bool) -> Result<Exit, Failure> {
    let layout = directory.layout();
    let owners = || layout.partitions().iter().map(|partition| layout.owners(partition));
    let owned = |seat: &Member| owners().flatten().filter(|owner| *owner == seat.id).count();
    let first = |seat: &Member| {
        owners().filter_map(|mut owners| owners.next()).filter(|owner| *owner == seat.id).count()
    };
    let mut seats: Vec<&Member> = directory.members.iter().collect();
    seats.sort_by(|a, b| name_order(&a.name, &b.name));

    if as_json {
        let member = |seat: &Member| {
            json!({ "name": seat.name, "id": seat.id.to_string(), "zone": seat.zone,
                "address": seat.address, "weight": seat.weight, "slots": owned(seat),
                "first": first(seat) })
        };
        let members: Vec<_> = seats.into_iter().map(member).collect();
        output::json(&json!({ "layout": layout.number(), "members": members }))?;
        return Ok(Exit::Done);
    }

    output::line(format!(
        "layout {}, {} partitions, {} replicas each",
        layout.number(),
        directory.partitions(),
        layout.owners(Partition(0)).len()
    ));
    output::line(format!(
        "{:<10} {:<6} {:>6} {:>6} {:>6}  address",
        "name", "zone", "weight", "slots", "first"
    ));
    for seat in seats {
        output::line(format!(
            "{:<10} {:<6} {:>6} {:>6} {:>6}  {}",
            seat.name,
            seat.zone.0,
            seat.weight,
            owned(seat),
            first(seat),
            seat.address
        ));
    }
    Ok(Exit::Done)
}

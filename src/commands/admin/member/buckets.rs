//! `cartwheel bucket`: bucket definitions are part of the layout, so they are staged like
//! membership changes.

use std::num::NonZeroU32;

use cartwheel_args::duration_in;
use cartwheel_protocol::{
    bucket::{Bucket, BucketName, Conflict, Kind, RestoreId, SYSTEM_BUCKET, Spread},
    ring::Command,
};

use super::{
    ChangeFlags, apply,
    loss::{Loss, REMOVE_IDLE_KEYS, WITH_ALL_KEYS},
    settings,
    state::State,
};
use crate::{
    commands::admin::survival::zone_sizes,
    connect::{Target, block_on, no_bucket},
    exit::{Exit, Failure},
    output,
};

/// Arguments of `cartwheel bucket`.
#[derive(clap::Args)]
#[command(after_help = "Examples:
  cartwheel bucket list
  cartwheel bucket create wish-lists --kind cart
  cartwheel bucket create orders --atomic
  cartwheel bucket create logins --conflict last-write-wins -n 2
  cartwheel bucket set wish-lists -r 1 -w 3
  cartwheel bucket set carts --expire-after 30d --remove-idle-keys
  cartwheel bucket set carts --spread zone && cartwheel wait
  cartwheel bucket delete orders --with-all-keys

New carts with W = 1, a lower W, and a change from --spread zone to node need --accept-loss. A new
or shorter --expire-after needs --remove-idle-keys. --plan says what would be lost.")]
pub(crate) struct BucketArgs {
    #[command(subcommand)]
    command: BucketCommand,
}

#[derive(clap::Subcommand)]
enum BucketCommand {
    /// List the buckets
    List {
        #[command(flatten)]
        target: Target,
    },
    /// Create a bucket; only R, W, the spread and the expiry can be changed later
    Create {
        /// Bucket name
        name: String,
        /// Data type of the values
        #[arg(long, default_value = "register", value_parser = ["register", "cart"])]
        kind: String,
        /// Conflict resolution; carts need siblings
        #[arg(long, default_value = "siblings", value_parser = ["siblings", "last-write-wins"])]
        conflict: String,
        /// Make every key an atomic register, with linearizable reads and conditional writes only
        #[arg(long)]
        atomic: bool,
        /// What W counts [default: zone with 3 or more zones and more than W, else node]
        #[arg(long, value_parser = ["node", "zone"])]
        spread: Option<String>,
        /// Remove the keys whose newest entry is this old (at least 1m)
        #[arg(long, default_value = "never", value_name = "DURATION", value_parser = parse_period)]
        expire_after: Period,
        /// Replication factor
        #[arg(short = 'n', default_value_t = 3)]
        n: u8,
        /// Minimum R of strict reads [default: a majority]
        #[arg(long)]
        strict_r: Option<u8>,
        /// Minimum W of strict writes [default: a majority]
        #[arg(long)]
        strict_w: Option<u8>,
        /// Default read quorum [default: a majority]
        #[arg(short = 'r')]
        r: Option<u8>,
        /// Default write quorum [default: a majority]
        #[arg(short = 'w')]
        w: Option<u8>,
        #[command(flatten)]
        flags: ChangeFlags,
    },
    /// Delete a bucket permanently and free its space; its name cannot be reused
    Delete {
        /// Bucket name
        name: String,
        /// Confirm that all keys in the bucket will be lost
        #[arg(long)]
        with_all_keys: bool,
        #[command(flatten)]
        flags: ChangeFlags,
    },
    /// Change a bucket's default R and W, its spread, or its expiry
    Set {
        /// Bucket name
        name: String,
        /// What W counts; a change to zone protects all writes once `cartwheel wait` succeeds
        #[arg(long, value_parser = ["node", "zone"], conflicts_with_all = ["r", "w"])]
        spread: Option<String>,
        /// Remove all keys whose newest entry is this old (at least 1m, or never)
        #[arg(long, value_name = "DURATION", value_parser = parse_period,
            conflicts_with_all = ["r", "w", "spread"])]
        expire_after: Option<Period>,
        /// Confirm that a new or shorter --expire-after removes the keys that are already that old
        #[arg(long, requires = "expire_after")]
        remove_idle_keys: bool,
        /// Default read quorum
        #[arg(short = 'r')]
        r: Option<u8>,
        /// Default write quorum
        #[arg(short = 'w')]
        w: Option<u8>,
        #[command(flatten)]
        flags: ChangeFlags,
    },
}

/// A value of `--expire-after`, in seconds; `None` is `never`.
#[derive(Clone, Copy)]
struct Period(Option<NonZeroU32>);

/// Runs `cartwheel bucket`.
pub(crate) fn bucket(args: &BucketArgs) -> Result<Exit, Failure> {
    block_on(async {
        let (client, state);
        let (flags, change, loss, confirmation) = match &args.command {
            BucketCommand::List { target } => return buckets(target).await,
            BucketCommand::Create {
                name,
                kind,
                conflict,
                atomic,
                spread,
                expire_after,
                n,
                strict_r,
                strict_w,
                r,
                w,
                flags,
            } => {
                let majority = n / 2 + 1;
                let w = w.unwrap_or(majority);
                let strict_w = strict_w.unwrap_or(majority);
                let name = BucketName::parse(name).map_err(Failure::arguments)?;
                (client, state) = State::fetch(&flags.target).await?;
                let spread = match spread {
                    Some(spread) => spread_named(spread),
                    None => default_spread(w.max(strict_w), &state, &flags.target),
                };
                let kind = if kind == "cart" { Kind::Cart } else { Kind::Register };
                let has_siblings = conflict == "siblings";
                let bucket = Bucket {
                    conflict: if has_siblings {
                        Conflict::Siblings
                    } else {
                        Conflict::LastWriteWins
                    },
                    is_atomic: *atomic,
                    spread,
                    strict_r: strict_r.unwrap_or(majority),
                    strict_w,
                    r: r.unwrap_or(majority),
                    w,
                    expire_after_s: expire_after.0,
                    ..Bucket::new(name, kind, *n)
                };
                let loss = Loss::of_new_bucket(&bucket);
                (flags, Command::BucketCreate(bucket), loss, None)
            }
            BucketCommand::Delete { name, with_all_keys, flags } => {
                if Bucket::built_in().iter().any(|bucket| bucket.name.as_str() == name) {
                    return Err(Failure::arguments(format!(
                        "cannot delete built-in bucket {name}"
                    )));
                }
                (client, state) = State::fetch(&flags.target).await?;
                let known = newest_definition(name, &state)?;
                let name = known.name.clone();
                let change = Command::BucketRestore { name, restore: Some(RestoreId::NEVER) };
                let loss = Loss::of_bucket(&known, &change);
                (flags, change, loss, with_all_keys.then_some(WITH_ALL_KEYS))
            }
            BucketCommand::Set { name, spread, expire_after, remove_idle_keys, r, w, flags } => {
                (client, state) = State::fetch(&flags.target).await?;
                let known = newest_definition(name, &state)?;
                let name = known.name.clone();
                let r = r.unwrap_or(known.r);
                let w = w.unwrap_or(known.w);
                let change = match (spread, *expire_after) {
                    (Some(to), _) => Command::BucketSpread { name, spread: spread_named(to) },
                    (None, Some(Period(after_s))) => Command::BucketExpiry { name, after_s },
                    (None, None) => Command::BucketSet { name, r, w },
                };
                let loss = Loss::of_bucket(&known, &change);
                (flags, change, loss, remove_idle_keys.then_some(REMOVE_IDLE_KEYS))
            }
        };
        let needs_wait = matches!(change, Command::BucketSpread { spread: Spread::Zone, .. });
        let mut confirmations = flags.confirmations();
        confirmations.extend(confirmation);
        let changes = vec![flags.change(change)];
        let exit = apply(&client, &state, changes, flags, loss, &confirmations).await?;
        if needs_wait && !flags.plan && !flags.target.json {
            output::line("run `cartwheel wait`: until then, a write may be in one zone only");
        }
        Ok(exit)
    })
}

/// Returns a bucket as it will be after the change in progress, on which the next change builds.
fn newest_definition(name: &str, state: &State) -> Result<Bucket, Failure> {
    let known = state.directory.bucket(name).ok_or_else(|| no_bucket(&state.directory, name))?;
    Ok(state.newest_layout().bucket(&known.name).unwrap_or(known).clone())
}

fn parse_period(text: &str) -> Result<Period, String> {
    if text == "never" {
        return Ok(Period(None));
    }
    let period = duration_in("1m", "3650d")(text).map_err(|_| {
        "expected never, or a duration from 1m (one minute) to 3650d, such as 180d".to_owned()
    })?;
    Ok(Period(NonZeroU32::new(period.as_secs_f64().ceil() as u32)))
}

/// Converts a value of `--spread`.
fn spread_named(name: &str) -> Spread {
    if name == "zone" { Spread::Zone } else { Spread::Node }
}

/// Returns the spread of a new bucket with write quorum `w`, and says why if there is a choice.
fn default_spread(w: u8, state: &State, target: &Target) -> Spread {
    let zones = zone_sizes(&state.members).len();
    let spread = Spread::default_for(w, zones);
    if zones > 1 && !target.json {
        output::line(match spread {
            Spread::Zone => {
                format!("W counts zones, since there are {zones}; --spread node opts out")
            }
            Spread::Node => format!("W counts nodes, since there are only {zones} zones"),
        });
    }
    spread
}

async fn buckets(target: &Target) -> Result<Exit, Failure> {
    let directory = target.directory().await?;
    if target.json {
        output::json(&Vec::from_iter(directory.buckets()))?;
        return Ok(Exit::Done);
    }
    let rows = directory.buckets().map(|bucket| {
        let mut row = settings::row(bucket);
        if bucket.name.as_str() == SYSTEM_BUCKET {
            row[0] += " (reserved)";
        }
        if bucket.is_closed() {
            row[0] += " (closed for a restore)";
        }
        row
    });
    output::table(settings::COLUMNS, rows);
    Ok(Exit::Done)
}

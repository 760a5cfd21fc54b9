//! `cartwheel put`, `get` and `delete`: registers, with siblings and contexts, and atomic
//! registers, with versions.

use std::{
    fs::File,
    io::{IsTerminal as _, Read as _},
    path::PathBuf,
};

use cartwheel_client::{AtomicError, Client, Context, Found, Options, Versioned, Written};
use cartwheel_protocol::limits::MAX_VALUE;
use data_encoding::HEXLOWER;
use serde_json::json;

use crate::{
    connect::{KeyFormat, Quorum, Target, block_on, failure, failure_in},
    exit::{Exit, Failure},
    output,
};

/// Arguments of `cartwheel put`.
#[derive(clap::Args)]
#[command(after_help = "Examples:
  cartwheel put colour red
  cartwheel put colour blue --context 01…    # replace the values that a get returned
  cartwheel put colour green -w 1
  cartwheel put photo --file photo.png
  cartwheel put 17 claimed --bucket orders --if-absent

Without --context the write is concurrent with existing values, so it becomes a sibling. A write to
an atomic bucket needs --if-absent or --if-version instead.")]
pub(crate) struct PutArgs {
    /// Key
    key: String,
    #[command(flatten)]
    format: KeyFormat,
    /// Value, at most 1MiB
    #[arg(required_unless_present = "file", conflicts_with = "file")]
    value: Option<String>,
    /// Read the value from a file, or from standard input with -
    #[arg(long, value_name = "PATH")]
    file: Option<PathBuf>,
    /// Causal context from `get`; the values of that read are replaced
    #[arg(long, value_name = "HEX")]
    context: Option<String>,
    /// In an atomic bucket, write only if `get` would print this version
    #[arg(long, value_name = "VERSION", conflicts_with = "context")]
    if_version: Option<u64>,
    /// In an atomic bucket, write only if the key has no value
    #[arg(long, conflicts_with_all = ["context", "if_version"])]
    if_absent: bool,
    /// Bucket
    #[arg(long, default_value = "default", value_name = "NAME")]
    bucket: String,
    #[command(flatten)]
    quorum: Quorum,
    #[command(flatten)]
    target: Target,
}

/// Arguments of `cartwheel get`.
#[derive(clap::Args)]
#[command(after_help = "Examples:
  cartwheel get colour
  cartwheel get colour --strict --json
  cartwheel get photo --raw > photo.png
  cartwheel get ff00 --key-hex")]
pub(crate) struct GetArgs {
    /// Key
    key: String,
    #[command(flatten)]
    format: KeyFormat,
    /// Print only the value's bytes; fails if the key has siblings or no value
    #[arg(long, conflicts_with = "json")]
    raw: bool,
    /// Bucket
    #[arg(long, default_value = "default", value_name = "NAME")]
    bucket: String,
    #[command(flatten)]
    quorum: Quorum,
    #[command(flatten)]
    target: Target,
}

/// Arguments of `cartwheel delete`.
#[derive(clap::Args)]
#[command(after_help = "Examples:
  cartwheel delete colour                    # read the key, then delete the values found
  cartwheel delete colour --context 01…
  cartwheel delete 17 --bucket orders --if-version 2

If the read is degraded, values may remain, and the exit code is 2.")]
pub(crate) struct DeleteArgs {
    /// Key
    key: String,
    #[command(flatten)]
    format: KeyFormat,
    /// Causal context from `get`; only the values of that read are deleted
    #[arg(long, value_name = "HEX")]
    context: Option<String>,
    /// In an atomic bucket, delete only if `get` would print this version
    #[arg(long, value_name = "VERSION", conflicts_with = "context")]
    if_version: Option<u64>,
    /// Bucket
    #[arg(long, default_value = "default", value_name = "NAME")]
    bucket: String,
    #[command(flatten)]
    quorum: Quorum,
    #[command(flatten)]
    target: Target,
}

/// Puts one value.
pub(crate) fn put(args: &PutArgs) -> Result<Exit, Failure> {
    let context = args.context.as_deref().map(parse).transpose()?;
    let key = args.format.bytes(&args.key)?;
    let value = value(args)?;
    block_on(async {
        let client = args.target.connect().await?;
        let options = args.target.options(&args.bucket, &args.quorum);
        if args.if_absent || args.if_version.is_some() {
            let swapped = swap(&client, options, &key, args.if_version, Some(&value)).await?;
            return print_version(&swapped, args.target.json);
        }
        refuse_atomic(&client, &options, "--if-absent or --if-version").await?;
        let put = client.put(&key, context.as_ref(), &value, &options).await;
        print_written(
            &put.map_err(|error| failure_in(&client, &args.bucket, error))?,
            args.target.json,
        )
    })
}

/// Gets all values, and the context that a following put hands back.
pub(crate) fn get(args: &GetArgs) -> Result<Exit, Failure> {
    let key = args.format.bytes(&args.key)?;
    block_on(async {
        let client = args.target.connect().await?;
        let options = args.target.options(&args.bucket, &args.quorum);
        let failure = |error| failure_in(&client, &args.bucket, error);
        if client.bucket(&options).await.map_err(failure)?.is_atomic {
            let current = client.atomic(options).get(&key).await;
            let current = current.map_err(|error| atomic_failure(&client, &args.bucket, error))?;
            let values = current.value.as_slice();
            return if args.raw {
                show_raw(values)
            } else {
                show_atomic(&current, args.target.json)
            };
        }
        let found = client.get(&key, &options).await.map_err(failure)?;
        if !args.target.json {
            warn_if_degraded(found.degraded, found.owners);
        }
        if args.raw { show_raw(&found.values) } else { show(&found, args.target.json) }
    })
}

/// Deletes what the context, or a read just before, has seen.
pub(crate) fn delete(args: &DeleteArgs) -> Result<Exit, Failure> {
    let context = args.context.as_deref().map(parse).transpose()?;
    let key = args.format.bytes(&args.key)?;
    block_on(async {
        let client = args.target.connect().await?;
        let options = args.target.options(&args.bucket, &args.quorum);
        if args.if_version.is_some() {
            let swapped = swap(&client, options, &key, args.if_version, None).await?;
            return print_version(&swapped, args.target.json);
        }
        refuse_atomic(&client, &options, "--if-version").await?;
        let failure = |error| failure_in(&client, &args.bucket, error);
        if let Some(context) = &context {
            let deleted = client.delete(&key, context, &options).await.map_err(failure)?;
            return print_written(&deleted, args.target.json);
        }
        let found = client.get(&key, &options).await.map_err(failure)?;
        if found.degraded && found.values.is_empty() {
            return Err(degraded_failure("nothing was deleted", found.owners));
        }
        if found.values.is_empty() {
            output::note(format_args!("the key has no value in the bucket {}", args.bucket));
        }
        let deleted = client.delete(&key, &found.context, &options).await.map_err(|error| {
            let mut failure = failure(error);
            if failure.exit == Exit::Unknown {
                failure.message += &format!("; to retry safely, add --context {}", found.context);
            }
            failure
        })?;
        print_written(&deleted, args.target.json)?;
        if found.degraded {
            return Err(degraded_failure("only the values found were deleted", found.owners));
        }
        Ok(Exit::Done)
    })
}

/// Refuses a plain write to an atomic bucket as the client would, but names the missing `flags`.
async fn refuse_atomic(client: &Client, options: &Options, flags: &str) -> Result<(), Failure> {
    let name = &options.bucket;
    if client.bucket(options).await.map_err(|error| failure_in(client, name, error))?.is_atomic {
        return Err(Failure::arguments(format!("the bucket {name} is atomic; add {flags}")));
    }
    Ok(())
}

/// Changes an atomic register if it has `version`, or without one, if it has no value.
async fn swap(
    client: &Client,
    options: Options,
    key: &[u8],
    version: Option<u64>,
    new: Option<&[u8]>,
) -> Result<Versioned, Failure> {
    let bucket = options.bucket.clone();
    let condition = |current: &Versioned| match version {
        Some(version) => current.version == version,
        None => current.value.is_none(),
    };
    let swapped = client.atomic(options).swap_if(key, condition, new).await;
    swapped.map_err(|error| atomic_failure(client, &bucket, error))
}

fn atomic_failure(client: &Client, bucket: &str, error: AtomicError) -> Failure {
    match error {
        AtomicError::Rejected(cause) => failure_in(client, bucket, cause),
        AtomicError::ConditionFailed(_) | AtomicError::Unavailable(_) => {
            Failure::new(Exit::Failed, error)
        }
        AtomicError::Unknown(_) | _ => {
            let advice = "repeat the command until it succeeds or its condition fails, and then \
                          use `get` to see whose value the key has";
            Failure::new(Exit::Unknown, format!("{error}; {advice}"))
        }
    }
}

fn parse(context: &str) -> Result<Context, Failure> {
    context.parse().map_err(failure)
}

/// The value to put: an argument, a file or standard input.
fn value(args: &PutArgs) -> Result<Vec<u8>, Failure> {
    let Some(path) = &args.file else {
        return Ok(args.value.clone().unwrap_or_default().into_bytes());
    };
    let mut bytes = Vec::new();
    let is_input = path.as_os_str() == "-";
    // One byte more than is allowed is enough to be refused.
    let most = MAX_VALUE as u64 + 1;
    let read = if is_input {
        std::io::stdin().take(most).read_to_end(&mut bytes)
    } else {
        File::open(path).and_then(|file| file.take(most).read_to_end(&mut bytes))
    };

    read.map_err(|error| Failure::unreadable(path, &error)).map(|_| bytes)
}

/// Writes the only value, byte for byte unless it goes to a terminal. Siblings are refused: a pipe
/// cannot choose among them.
fn show_raw(values: &[Vec<u8>]) -> Result<Exit, Failure> {
    let [value] = values else {
        let count = values.len();
        return Err(Failure::new(
            Exit::Failed,
            format!("there are {count} values, and --raw needs exactly one"),
        ));
    };
    if std::io::stdout().is_terminal() {
        return output::bytes(output::printable(&as_text(value)).as_bytes());
    }
    output::bytes(value)
}

/// A value as JSON: a string, or an object with its bytes if it is no text.
fn as_json(value: &[u8]) -> serde_json::Value {
    match std::str::from_utf8(value) {
        Ok(text) => text.into(),
        Err(_) => json!({ "hex": HEXLOWER.encode(value) }),
    }
}

/// A value as text for people.
fn as_text(value: &[u8]) -> String {
    match std::str::from_utf8(value) {
        Ok(text) => text.to_owned(),
        Err(_) => format!("{} bytes of binary data", value.len()),
    }
}

fn show(found: &Found, is_json: bool) -> Result<Exit, Failure> {
    if is_json {
        output::json(&json!({
            "values": found.values.iter().map(|value| as_json(value)).collect::<Vec<_>>(),
            "context": found.context.to_string(),
            "degraded": found.degraded,
            "owners": found.owners,
            "fallbacks": found.fallbacks,
        }))?;
        return Ok(Exit::Done);
    }
    let values: Vec<_> = found.values.iter().map(|value| as_text(value)).collect();
    match &values[..] {
        [] => output::line("no value"),
        [value] => output::line(value),
        siblings => {
            output::line(format!("{} siblings:", siblings.len()));
            siblings.iter().for_each(|value| output::line(format!("  {value}")));
        }
    }
    output::line(format!("context {}", found.context));
    output::line(format!("read: owners {}, fallbacks {}", found.owners, found.fallbacks));
    Ok(Exit::Done)
}

fn show_atomic(current: &Versioned, is_json: bool) -> Result<Exit, Failure> {
    let value = current.value.as_deref();
    if is_json {
        let values = Vec::from_iter(value.map(as_json));
        output::json(&json!({ "values": values, "version": current.version }))?;
        return Ok(Exit::Done);
    }
    output::line(value.map_or_else(|| "no value".to_owned(), as_text));
    print_version(current, false)
}

fn print_version(Versioned { version, .. }: &Versioned, is_json: bool) -> Result<Exit, Failure> {
    if is_json {
        output::json(&json!({ "version": version }))?;
    } else {
        output::line(format!("version {version}"));
    }
    Ok(Exit::Done)
}

/// Warns that a read gave up waiting for its owners, of which `owners` answered.
pub(crate) fn warn_if_degraded(is_degraded: bool, owners: u8) {
    if is_degraded {
        output::warning(format!(
            "the read was degraded, so it may have missed writes: {owners} of the key's owners \
             answered in time (see `cartwheel status`)"
        ));
    }
}

/// The failure of a command that chose what to remove by a degraded read, which `owners` owners
/// answered. `outcome` says what the command did.
pub(crate) fn degraded_failure(outcome: &str, owners: u8) -> Failure {
    let message = format!(
        "{outcome}: the read was degraded, so it may have missed writes. {owners} of the key's \
         owners answered in time; repeat the command when they are up (see `cartwheel status`)"
    );
    Failure::new(Exit::Unknown, message)
}

/// The number of copies of a write, as an object.
pub(crate) fn copies_json(written: &Written) -> serde_json::Value {
    let Written { slots, nodes, zones } = written;
    json!({ "slots": slots, "nodes": nodes, "zones": zones })
}

/// Prints the number of copies of a write.
pub(crate) fn print_written(written: &Written, as_json: bool) -> Result<Exit, Failure> {
    if as_json {
        output::json(&copies_json(written))?;
    } else {
        let Written { slots, nodes, zones } = written;
        output::line(format!("written: replicas {slots}, nodes {nodes}, zones {zones}"));
    }
    Ok(Exit::Done)
}

//! `cartwheel list`: the keys of a bucket, in pages.

use futures::{StreamExt, TryStreamExt, stream};
use serde_json::json;

use crate::{
    connect::{KeyFormat, Target, block_on, failure},
    exit::{Exit, Failure},
    member::no_bucket,
    output,
};

/// The number of partitions that are listed at once.
const MAX_CONCURRENCY: usize = 16;

/// Arguments of `cartwheel list`.
#[derive(clap::Args)]
#[command(after_help = "Examples:
  cartwheel list --bucket carts
  cartwheel list --limit 100 --after colour      (the page after the key colour)

Keys come in the order of their partitions. Those that only fallbacks hold yet are missing.
Keys with \\x00 in them belong to the tables of DynamoDB's API.")]
pub(crate) struct Args {
    /// The bucket
    #[arg(long, default_value = "default")]
    bucket: String,
    /// The most keys to print
    #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u32).range(1..))]
    limit: u32,
    /// Begin after this key: the last one of the page before
    #[arg(long, value_name = "KEY")]
    after: Option<String>,
    #[command(flatten)]
    format: KeyFormat,
    #[command(flatten)]
    target: Target,
}

/// Prints one page.
pub(crate) fn run(args: &Args) -> Result<Exit, Failure> {
    let mut keys = block_on(page(args))?;
    let has_more = keys.len() > args.limit as usize;
    keys.truncate(args.limit as usize);
    let texts: Vec<String> = keys.iter().map(|key| args.format.text(key)).collect();
    if args.target.json {
        output::json(&json!({ "keys": texts, "has_more": has_more }))?;
    } else {
        texts.iter().for_each(output::line);
    }
    if let Some((key, text)) = keys.last().zip(texts.last()).filter(|_| has_more) {
        let is_exact = args.format.bytes(text).is_ok_and(|bytes| bytes == *key);
        let how = if is_exact { "give the last one as --after" } else { "page with --key-hex" };
        output::warning(format_args!("there are more keys: {how}"));
    }
    Ok(Exit::Done)
}

/// Lists partitions until there are more keys than the limit.
async fn page(args: &Args) -> Result<Vec<Vec<u8>>, Failure> {
    if args.after.as_ref().is_some_and(|key| key.contains('\\')) {
        return Err(Failure::arguments("--after looks escaped; page such keys with --key-hex"));
    }
    let after = args.after.as_deref().map(|key| args.format.bytes(key)).transpose()?;
    let client = &args.target.connect().await?;
    let bucket = &args.bucket;
    if let Some(known) = client.directory().filter(|known| known.bucket(bucket).is_none()) {
        return Err(no_bucket(&known, bucket));
    }
    let first = after.as_ref().and_then(|key| client.partition_of(bucket, key)).unwrap_or(0);
    let list = |partition| client.keys_in(bucket, partition, args.target.within());
    let mut partitions =
        stream::iter(first..client.partitions()).map(list).buffered(MAX_CONCURRENCY);
    let mut keys = Vec::new();
    let mut after = after;
    while keys.len() <= args.limit as usize
        && let Some(listed) = partitions.try_next().await.map_err(failure)?
    {
        let after = after.take();
        keys.extend(listed.into_iter().filter(|key| Some(key) > after.as_ref()));
    }
    Ok(keys)
}

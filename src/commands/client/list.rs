//! `cartwheel list`: the keys of a bucket, in pages.

use cartwheel_client::Options;
use serde_json::json;

use crate::{
    connect::{KeyFormat, Target, block_on, failure, no_bucket},
    exit::{Exit, Failure},
    output,
};

/// Arguments of `cartwheel list`.
#[derive(clap::Args)]
#[command(after_help = "Examples:
  cartwheel list --bucket carts
  cartwheel list --limit 100 --after colour    # the next page

Keys are listed in partition order. A key that so far exists only as a hint is not listed.")]
pub(crate) struct Args {
    /// Bucket
    #[arg(long, default_value = "default", value_name = "NAME")]
    bucket: String,
    /// Maximum number of keys to print
    #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u32).range(1..))]
    limit: u32,
    /// Start after this key, the last one of the previous page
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
        let how = if is_exact { "pass the last one to --after" } else { "page with --key-hex" };
        output::warning(format_args!("there are more keys: {how}"));
    }
    Ok(Exit::Done)
}

/// Lists keys until there are more keys than the limit.
async fn page(args: &Args) -> Result<Vec<Vec<u8>>, Failure> {
    if args.after.as_ref().is_some_and(|key| key.contains('\\')) {
        return Err(Failure::arguments("--after looks escaped; use --key-hex for binary keys"));
    }
    let after = args.after.as_deref().map(|key| args.format.bytes(key)).transpose()?;
    let client = &args.target.connect().await?;
    let bucket = &args.bucket;
    if let Some(known) = client.directory().filter(|known| known.bucket(bucket).is_none()) {
        return Err(no_bucket(&known, bucket));
    }
    let mut listing = client.list(&Options::bucket(bucket).with_timeout(args.target.timeout));
    if let Some(after) = &after {
        listing = listing.after(after);
    }
    let mut keys = Vec::new();
    while keys.len() <= args.limit as usize
        && let Some(page) = listing.next_page().await.map_err(failure)?
    {
        keys.extend(page);
    }
    Ok(keys)
}

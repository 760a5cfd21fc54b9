//! `cartwheel access-key`: access keys for the HTTP port.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use cartwheel_args::duration_in;
use cartwheel_gateway::{Right, create_key, list_keys, revoke_key};
use clap::Subcommand;
use serde_json::json;

use crate::{
    connect::{Target, block_on, failure},
    exit::{Exit, Failure},
    output,
};

/// Arguments of `cartwheel access-key`.
#[derive(clap::Args)]
#[command(after_help = "Examples:
  cartwheel access-key create --right write --prefix shop- --valid-for 90d
  cartwheel access-key revoke CW0123456789ABCDEF01

AWS SDKs read the key from AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY; with curl, use -u ID:SECRET.
Nodes require access keys when they run with --tls or --require-keys.")]
pub(crate) struct Args {
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand)]
enum Action {
    /// Create an access key and print its secret, which is shown only once
    Create {
        /// Permission: read, write, or admin (which can also create and delete tables)
        #[arg(long, default_value_t = Right::Write)]
        right: Right,
        /// Restrict the key to tables and buckets whose names start with this [default: all]
        #[arg(long, default_value = "", hide_default_value = true)]
        prefix: String,
        /// Time until the key expires, such as 90d [default: never]
        #[arg(long, value_name = "DURATION", value_parser = duration_in("1s", "36500d"))]
        valid_for: Option<Duration>,
        #[command(flatten)]
        target: Target,
    },
    /// List access keys, without their secrets
    List {
        #[command(flatten)]
        target: Target,
    },
    /// Revoke an access key
    Revoke {
        /// Id of the key
        id: String,
        #[command(flatten)]
        target: Target,
    },
}

/// Creates, lists or revokes access keys.
pub(crate) fn run(args: &Args) -> Result<Exit, Failure> {
    block_on(async {
        match &args.action {
            Action::Create { right, prefix, valid_for, target } => {
                let client = target.connect().await?;
                let made = create_key(&client, *right, prefix.clone(), *valid_for).await;
                let (id, secret) = made.map_err(failure)?;
                if target.json {
                    output::json(&json!({ "id": id, "secret": secret }))?;
                } else {
                    output::line(format_args!("AWS_ACCESS_KEY_ID={id}"));
                    output::line(format_args!("AWS_SECRET_ACCESS_KEY={secret}"));
                }
                Ok(Exit::Done)
            }
            Action::List { target } => list(target).await,
            Action::Revoke { id, target } => {
                let client = target.connect().await?;
                if revoke_key(&client, id).await.map_err(failure)? {
                    output::line(format_args!("revoked {id}; this takes effect within 2s"));
                    return Ok(Exit::Done);
                }
                Err(Failure::new(Exit::Failed, format!("unknown access key '{id}'")))
            }
        }
    })
}

async fn list(target: &Target) -> Result<Exit, Failure> {
    let keys = list_keys(&target.connect().await?).await.map_err(failure)?;
    let now_s = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    if target.json {
        let key = |(id, key): (&String, &cartwheel_gateway::AccessKey)| {
            json!({ "id": id, "right": key.right, "prefix": key.prefix,
                "expires_s": key.expires_s, "is_valid": key.is_valid(now_s) })
        };
        output::json(&keys.iter().map(key).collect::<Vec<_>>())?;
        return Ok(Exit::Done);
    }
    for (id, key) in &keys {
        let state = if key.is_valid(now_s) { "valid" } else { "invalid" };
        let names = if key.prefix.is_empty() { "all names" } else { &key.prefix };
        output::line(format_args!("{id}  {state:7}  {:5}  {names}", key.right));
    }
    Ok(Exit::Done)
}

//! `cartwheel access-key`: access keys for the HTTP port.

use std::time::Duration;

use cartwheel_args::duration_in;
use cartwheel_gateway::{Revocation, Right, cluster_time, create_key, list_keys, revoke_key};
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
    /// Revoke an access key, and wait until every node has confirmed it
    #[command(
        after_help = "Exit codes: 0 every node refuses the key, 1 no such key or no quorum, \
                            2 not confirmed by every node."
    )]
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
            Action::Revoke { id, target } => revoke(id, target).await,
        }
    })
}

async fn revoke(id: &str, target: &Target) -> Result<Exit, Failure> {
    let client = target.connect().await?;
    match revoke_key(&client, id, target.timeout).await.map_err(failure)? {
        Revocation::Done => {
            output::line(format_args!("revoked {id}; every node has confirmed it"));
            Ok(Exit::Done)
        }
        Revocation::Unconfirmed(nodes) => {
            let nodes = nodes.join(", ");
            let why = format!(
                "the revocation of {id} is stored, but not confirmed by {nodes}, which may still \
                 accept the key; it completes when every node answers or is forgotten"
            );
            Err(Failure::new(Exit::Unknown, why))
        }
        Revocation::NoSuchKey => {
            Err(Failure::new(Exit::Failed, format!("unknown access key '{id}'")))
        }
    }
}

async fn list(target: &Target) -> Result<Exit, Failure> {
    let client = target.connect().await?;
    let keys = list_keys(&client).await.map_err(failure)?;
    let now = cluster_time(&client, target.timeout).await;
    let now_s = now.map_err(|why| Failure::new(Exit::Failed, why))?.as_secs();
    if target.json {
        let key = |(id, key): (&String, &cartwheel_gateway::AccessKey)| {
            json!({ "id": id, "right": key.right, "prefix": key.prefix,
                "expires_s": key.expires_s, "is_valid": key.is_valid(now_s) })
        };
        output::json(&keys.iter().map(key).collect::<Vec<_>>())?;
        return Ok(Exit::Done);
    }
    let rows = keys.iter().map(|(id, key)| {
        let state = match key.is_valid(now_s) {
            true => "valid",
            false if key.is_revoked() => "revoking",
            false => "expired",
        };
        let names = if key.prefix.is_empty() { "all names" } else { &key.prefix };
        [id.clone(), state.to_owned(), key.right.to_string(), names.to_owned()]
    });
    output::table(["id", "state", "right", "prefix"], rows);
    Ok(Exit::Done)
}

//! `cartwheel token`: the file of access tokens for the HTTP port.

use std::{
    io::stdout,
    os::fd::AsFd,
    path::{Path, PathBuf},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use cartwheel_args::duration_in;
use cartwheel_http::tokens::{self, Grant, Right, TokenError};
use clap::Subcommand;
use serde_json::json;

use crate::{
    commands::private_file,
    exit::{Exit, Failure},
    output,
};

/// Arguments of `cartwheel token`.
#[derive(clap::Args)]
#[command(after_help = "Examples:
  cartwheel token create shop --right write --valid-for 90d
  cartwheel token create reports --right read --prefix carts
  cartwheel token list --file /etc/cartwheel/tokens.toml
  cartwheel token revoke shop

These commands change a file, and contact no node. Copy the file to every node, which reads it with
`serve --tokens FILE` and reloads it within a second. `cartwheel status` reports nodes whose files
differ. Clients send `Authorization: Bearer TOKEN`, or the token as the Basic password.")]
pub(crate) struct Args {
    /// Token file
    #[arg(long, global = true, default_value = "tokens.toml")]
    file: PathBuf,
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand)]
enum Action {
    /// Create a token and print it; the file keeps only its hash
    Create {
        /// Name by which the token is listed and revoked
        name: String,
        /// Permission: read, write, or admin (which can also inspect the replicas of a key)
        #[arg(long, default_value_t = Right::Write)]
        right: Right,
        /// Restrict the token to buckets whose names start with this; /v1/carts uses the bucket
        /// carts [default: all buckets, the metrics and the console]
        #[arg(long, value_parser = clap::builder::NonEmptyStringValueParser::new())]
        prefix: Option<String>,
        /// Time until the token expires, such as 90d. `status` is not healthy during its last 14
        /// days [default: never]
        #[arg(long, value_name = "DURATION", value_parser = duration_in("1s", "36500d"))]
        valid_for: Option<Duration>,
    },
    /// List the tokens, and the file's fingerprint
    List {
        /// Print the list as JSON
        #[arg(long)]
        json: bool,
    },
    /// Remove a token from the file
    Revoke {
        /// Name of the token
        name: String,
    },
}

/// Creates, lists or revokes tokens.
pub(crate) fn run(Args { file, action }: Args) -> Result<Exit, Failure> {
    match action {
        Action::Create { name, right, prefix, valid_for } => {
            let grant = Grant { right, prefix: prefix.unwrap_or_default() };
            let expires = valid_for.map(|lifetime| SystemTime::now() + lifetime);
            let printed_to = stdout().as_fd().try_clone_to_owned().map_err(Failure::crashed)?;
            let secret = tokens::create(&file, &name, grant, expires).map_err(failure)?;
            // A shell creates the file of `>shop.token` for everybody to read.
            private_file::restrict(&printed_to.into());
            output::bytes(format!("{secret}\n").as_bytes())
        }
        Action::List { json } => list(&file, json),
        Action::Revoke { name } => {
            let fingerprint = tokens::revoke(&file, &name).map_err(failure)?.fingerprint();
            let file = file.display();
            output::line(format!("removed {name} from {file}; its fingerprint is {fingerprint}"));
            output::line("a node accepts the token until it has this file; see `cartwheel status`");
            Ok(Exit::Done)
        }
    }
}

fn list(file: &Path, as_json: bool) -> Result<Exit, Failure> {
    let tokens = tokens::read(file).map_err(failure)?;
    let now_s = UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
    let all = tokens.by_name().into_iter();
    if as_json {
        let all = all.map(|(name, token)| {
            json!({ "name": name, "right": token.right, "prefix": token.prefix,
                "expires": token.expires, "is_expired": token.is_expired(now_s) })
        });
        let all: Vec<_> = all.collect();
        output::json(&json!({ "fingerprint": tokens.fingerprint(), "tokens": all }))?;
        return Ok(Exit::Done);
    }
    let rows = all.map(|(name, token)| {
        let mut expires = token.expires.map_or_else(|| "never".to_owned(), String::from);
        if token.is_expired(now_s) {
            expires += " (expired)";
        }
        [name.to_owned(), token.right.to_string(), format!("{}*", token.prefix), expires]
    });
    output::table(["name", "right", "buckets", "expires"], rows);
    output::line(format!("fingerprint {}", tokens.fingerprint()));
    Ok(Exit::Done)
}

fn failure(error: TokenError) -> Failure {
    match error {
        TokenError::Refused(_) => Failure::new(Exit::Failed, error),
        TokenError::Io { .. } | TokenError::Broken { .. } | TokenError::Invalid(_) => {
            Failure::arguments(error)
        }
    }
}

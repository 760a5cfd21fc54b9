//! `cartwheel cart`: shopping carts.

use std::time::{Duration, UNIX_EPOCH};

use cartwheel_client::{
    Cart, CartContents, Client, Error, Written, add_id_text, check_add_id, new_add_id, parse_add_id,
};
use cartwheel_protocol::{id::AddId, object::Addition};
use serde_json::json;

use crate::{
    connect::{KeyFormat, Quorum, Target, block_on, failure_in},
    exit::{Exit, Failure},
    output,
    using::register::{copies_json, print_written},
};

/// Arguments of `cartwheel cart`.
#[derive(clap::Args)]
#[command(after_help = "Examples:
  cartwheel cart add ann milk 2
  cartwheel cart show ann
  cartwheel cart remove ann milk
  cartwheel cart change ann --cancel 0198… --add tea --quantity 1

Every addition has a unique add_id, which makes retries idempotent and which `show` prints.")]
pub(crate) struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(clap::Subcommand)]
enum Command {
    /// Add an item to a cart
    #[command(after_help = "Example:\n  cartwheel cart add ann milk 2")]
    Add {
        #[command(flatten)]
        at: CartFlags,
        /// Item (stock-keeping unit)
        sku: String,
        /// Quantity
        #[arg(default_value_t = 1)]
        quantity: u32,
        /// Retry an addition whose outcome is unknown; with the same add_id it counts only once
        #[arg(long, value_name = "ADD_ID")]
        again: Option<String>,
    },
    /// Remove an item by cancelling the additions of it that a read returns
    #[command(after_help = "Example:
  cartwheel cart remove ann milk

A retry also removes what was added in the meantime. `cart change --cancel` is safe to retry.")]
    Remove {
        #[command(flatten)]
        at: CartFlags,
        /// Item (stock-keeping unit)
        sku: String,
    },
    /// Cancel additions and add an item in one atomic write
    #[command(after_help = "Example:\n  cartwheel cart change ann --cancel 0198… --add tea")]
    Change {
        #[command(flatten)]
        at: CartFlags,
        /// Addition to cancel; may be repeated
        #[arg(long, value_name = "ADD_ID")]
        cancel: Vec<String>,
        /// Item to add
        #[arg(long, value_name = "SKU")]
        add: Option<String>,
        /// Quantity to add
        #[arg(long, default_value_t = 1)]
        quantity: u32,
        /// Retry a change whose outcome is unknown; with the same add_id it counts only once
        #[arg(long, value_name = "ADD_ID", requires = "add")]
        again: Option<String>,
    },
    /// Show the contents of a cart
    #[command(after_help = "Example:\n  cartwheel cart show ann --strict --json")]
    Show {
        #[command(flatten)]
        at: CartFlags,
    },
}

/// Flags of all cart operations.
#[derive(clap::Args)]
struct CartFlags {
    /// Key of the cart
    cart: String,
    #[command(flatten)]
    format: KeyFormat,
    /// Bucket
    #[arg(long, default_value = "carts", value_name = "NAME")]
    bucket: String,
    #[command(flatten)]
    quorum: Quorum,
    #[command(flatten)]
    target: Target,
}

impl CartFlags {
    /// Connects, and applies one operation to the cart.
    async fn apply<T>(
        &self,
        operation: impl AsyncFnOnce(&Client, Cart) -> Result<T, Error>,
    ) -> Result<T, Failure> {
        let key = self.format.bytes(&self.cart)?;
        let client = self.target.connect().await?;
        let options = self.target.options(&self.bucket, &self.quorum);
        let result = operation(&client, client.cart_with(key, options)).await;
        result.map_err(|error| failure_in(&client, &self.bucket, error))
    }
}

/// Carries out one cart operation.
pub(crate) fn run(args: &Args) -> Result<Exit, Failure> {
    block_on(async {
        match &args.command {
            Command::Add { at, sku, quantity, again } => {
                let add = addition(sku, *quantity, again.as_deref())?;
                change(at, &[], Some(add), again.is_some()).await
            }
            Command::Remove { at, sku } => remove(at, sku).await,
            Command::Change { at, cancel, add, quantity, again } => {
                let add = add.as_deref().map(|sku| addition(sku, *quantity, again.as_deref()));
                change(at, cancel, add.transpose()?, again.is_some()).await
            }
            Command::Show { at } => show(at).await,
        }
    })
}

/// An addition under a new add_id, or under that of an earlier one that is repeated.
fn addition(sku: &str, quantity: u32, again: Option<&str>) -> Result<Addition, Failure> {
    let add_id = again.map_or_else(|| Ok(new_add_id()), parsed)?;
    Ok(Addition::new(add_id, sku, quantity))
}

fn parsed(text: &str) -> Result<AddId, Failure> {
    let wrong = || Failure::arguments(format!("invalid add_id '{text}'; see `cart show`"));
    parse_add_id(text).ok_or_else(wrong)
}

async fn remove(at: &CartFlags, sku: &str) -> Result<Exit, Failure> {
    let removed = at.apply(async |_, cart| cart.remove(sku).await).await?;
    let ids: Vec<String> = removed.cancelled.iter().map(|id| add_id_text(*id)).collect();
    match removed.written {
        Some(written_to) if at.target.json => print_json(&json!({ "cancelled": ids }), &written_to),
        Some(written_to) => {
            output::line(format!("cancelled {}", ids.join(" ")));
            print_written(&written_to, false)
        }
        None if at.target.json => {
            output::json(&json!({ "cancelled": ids }))?;
            Ok(Exit::Done)
        }
        None => {
            output::line(format!("there is no {sku} in the cart"));
            Ok(Exit::Done)
        }
    }
}

/// Prints the result of a cart operation, and the number of copies, as one object.
fn print_json(result: &serde_json::Value, written_to: &Written) -> Result<Exit, Failure> {
    let mut all = copies_json(written_to);
    for (name, value) in result.as_object().into_iter().flatten() {
        all[name] = value.clone();
    }
    output::json(&all)?;
    Ok(Exit::Done)
}

/// Validates an id from the command line. The cluster is asked for its time only if the id is
/// ahead of this machine's clock.
async fn check_id(client: &Client, add_id: AddId, timeout: Duration) -> Result<(), Error> {
    check_add_id(add_id, None)?;
    if check_add_id(add_id, UNIX_EPOCH.elapsed().ok()).is_ok() {
        return Ok(());
    }
    check_add_id(add_id, client.cluster_time(timeout).await)
}

async fn change(
    at: &CartFlags,
    cancel: &[String],
    add: Option<Addition>,
    is_retry: bool,
) -> Result<Exit, Failure> {
    let cancel: Vec<AddId> = cancel.iter().map(|id| parsed(id)).collect::<Result<_, _>>()?;
    let id = add.as_ref().map(|add| add_id_text(add.add_id));
    let operation = async |client: &Client, cart: Cart| {
        for &add_id in &cancel {
            // Whatever is in the cart can be cancelled, even under an invalid id.
            if let Err(error) = check_id(client, add_id, at.target.timeout).await
                && !cart.show().await?.knows(add_id)
            {
                return Err(error);
            }
        }
        if is_retry && let Some(addition) = &add {
            check_id(client, addition.add_id, at.target.timeout).await?;
            if cancel.is_empty() {
                return cart.add_with_id(addition).await;
            }
            // A refused change must not cancel anything, so this check cannot run concurrently.
            cart.check_reuse(add.as_slice()).await?;
        }
        cart.change(&cancel, add.as_slice()).await
    };
    let changed = at.apply(operation).await;
    let written_to = changed.map_err(|Failure { exit, message }| match &id {
        Some(id) if exit == Exit::Unknown => {
            let how = format!("{message}; to retry safely, add --again {id}");
            Failure::new(exit, how)
        }
        Some(_) | None => Failure::new(exit, message),
    })?;
    match id {
        Some(id) if at.target.json => print_json(&json!({ "add_id": id }), &written_to),
        Some(id) => {
            output::line(format!("add_id {id}"));
            print_written(&written_to, false)
        }
        None => print_written(&written_to, at.target.json),
    }
}

async fn show(at: &CartFlags) -> Result<Exit, Failure> {
    let shown = at.apply(async |_, cart| cart.show().await).await?;
    if at.target.json {
        output::json(&json!({ "items": items(&shown), "owners": shown.owners,
            "fallbacks": shown.fallbacks }))?;
        return Ok(Exit::Done);
    }
    if shown.items.is_empty() {
        output::line("the cart is empty");
    }
    for item in &shown.items {
        output::line(format!("{:>8} × {}", item.quantity, item.sku));
        for added in &item.additions {
            output::line(format!("           {} × {}", added.quantity, add_id_text(added.add_id)));
        }
    }
    Ok(Exit::Done)
}

fn items(shown: &CartContents) -> serde_json::Value {
    let addition = |added: &Addition| {
        let add_id = add_id_text(added.add_id);
        json!({ "add_id": add_id, "quantity": added.quantity })
    };
    let item = |item: &cartwheel_client::Line| {
        let additions: Vec<_> = item.additions.iter().map(addition).collect();
        json!({ "sku": item.sku, "quantity": item.quantity, "additions": additions })
    };
    shown.items.iter().map(item).collect()
}

//! `cartwheel cart`: shopping carts.

use std::{
    io::ErrorKind,
    path::PathBuf,
    time::{Duration, UNIX_EPOCH},
};

use cartwheel_client::{
    AddId, Addition, Cart, CartContents, Client, Error, Line, Written, add_id_text, check_add_id,
    new_add_id, normalize_attributes, parse_add_id,
};
use cartwheel_http::ShownCart;
use serde_json::json;

use crate::{
    commands::client::register::{copies_json, degraded_failure, print_written, warn_if_degraded},
    commands::private_file,
    connect::{KeyFormat, Quorum, Target, block_on, failure, failure_in},
    exit::{Exit, Failure},
    output,
};

/// Arguments of `cartwheel cart`.
#[derive(clap::Args)]
#[command(after_help = "Examples:
  cartwheel cart add ann milk 2
  cartwheel cart set ann milk 3
  cartwheel cart show ann
  cartwheel cart remove ann milk

A line of a cart is a SKU with its attributes. Every addition has a unique add_id, which `show`
prints. If the outcome of a write is unknown, the error says how to retry it safely.

`set`, `remove` and `clear` read the cart first. If that read is degraded, additions may remain, and
the exit code is 2.")]
pub(crate) struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(clap::Subcommand)]
enum Command {
    /// Add an item to a cart
    #[command(after_help = r#"Examples:
  cartwheel cart add ann milk 2
  cartwheel cart add ann shirt --attributes '{"size":"M"}'"#)]
    Add {
        #[command(flatten)]
        at: CartFlags,
        #[command(flatten)]
        item: Item,
        /// Quantity
        #[arg(default_value_t = 1)]
        quantity: u32,
        /// Retry an addition whose outcome is unknown; with the same add_id it counts only once
        #[arg(long, value_name = "ADD_ID", value_parser = parse_id)]
        again: Option<AddId>,
    },
    /// Set the quantity of a line, replacing the additions that a read returns
    #[command(after_help = "Examples:
  cartwheel cart set ann milk 3
  cartwheel cart set ann milk 3 --seen 0198…,0199…

Of concurrent settings the largest wins, and a concurrent addition is added to it.")]
    Set {
        #[command(flatten)]
        at: CartFlags,
        #[command(flatten)]
        item: Item,
        /// Quantity; 0 removes the line
        quantity: u32,
        /// Replace these additions instead of reading the cart
        #[arg(long, value_name = "ADD_IDS", value_delimiter = ',', value_parser = parse_id)]
        seen: Vec<AddId>,
        /// Retry a setting whose outcome is unknown; only --seen is replaced
        #[arg(long, value_name = "ADD_ID", value_parser = parse_id)]
        again: Option<AddId>,
    },
    /// Remove the additions of an item that a read returns
    #[command(after_help = "Example:
  cartwheel cart remove ann milk

Without --attributes, every line of the SKU is removed.")]
    Remove {
        #[command(flatten)]
        at: CartFlags,
        #[command(flatten)]
        item: Item,
    },
    /// Remove all additions that a read returns
    #[command(after_help = "Example:\n  cartwheel cart clear ann --strict")]
    Clear {
        #[command(flatten)]
        at: CartFlags,
    },
    /// Remove additions, add items and set quantities in one atomic write, without a read
    #[command(after_help = r#"Examples:
  cartwheel cart change ann --remove 0198…,0199… --add tea --add 'shirt=2={"size":"M"}'
  cartwheel cart change ann --remove 0198… --set milk=3

An ITEM is SKU[=QUANTITY[=ATTRIBUTES]]."#)]
    #[command(group = clap::ArgGroup::new("what").required(true).multiple(true))]
    Change {
        #[command(flatten)]
        at: CartFlags,
        /// Additions to remove
        #[arg(long, group = "what", value_name = "ADD_IDS", value_delimiter = ',',
            value_parser = parse_id)]
        remove: Vec<AddId>,
        /// Item to add; may be repeated
        #[arg(long, group = "what", value_name = "ITEM", value_parser = parse_item)]
        add: Vec<(Item, u32)>,
        /// Item whose quantity to set; --remove the additions that it replaces. May be repeated
        #[arg(long, group = "what", value_name = "ITEM", value_parser = parse_item)]
        set: Vec<(Item, u32)>,
        /// Retry a change whose outcome is unknown: one add_id for each --add, then each --set
        #[arg(long, value_name = "ADD_IDS", value_delimiter = ',', value_parser = parse_id)]
        again: Vec<AddId>,
    },
    /// Show the lines of a cart, each with its additions
    #[command(after_help = "Examples:
  cartwheel cart show ann --strict --json
  cartwheel cart add ann milk --session ann.token && cartwheel cart show ann --session ann.token")]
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
    /// Keep the cart's session token in this file, so that sloppy reads show your own changes
    #[arg(long, value_name = "FILE", help_heading = "Consistency")]
    session: Option<PathBuf>,
    #[command(flatten)]
    target: Target,
}

/// Identifies a line of a cart.
#[derive(clap::Args, Clone)]
struct Item {
    /// Item (stock-keeping unit)
    sku: String,
    /// Attributes of the item: up to 1KiB of JSON, compared by value
    #[arg(long, value_name = "JSON")]
    attributes: Option<String>,
}

/// The cart of one command.
struct OpenCart<'a> {
    flags: &'a CartFlags,
    client: Client,
    cart: Cart,
}

/// One atomic write.
struct Change {
    remove: Vec<AddId>,
    add: Vec<Addition>,
    /// Whether the ids of `add` may have been sent before.
    is_retry: bool,
}

/// Carries out one cart operation.
pub(crate) fn run(args: &Args) -> Result<Exit, Failure> {
    let (Command::Add { at, .. }
    | Command::Set { at, .. }
    | Command::Remove { at, .. }
    | Command::Clear { at }
    | Command::Change { at, .. }
    | Command::Show { at }) = &args.command;
    block_on(async {
        let cart = OpenCart::connect(at).await?;
        let exit = execute(&cart, &args.command).await?;
        cart.save_session();
        Ok(exit)
    })
}

async fn execute(cart: &OpenCart<'_>, command: &Command) -> Result<Exit, Failure> {
    match command {
        Command::Add { item, quantity, again, .. } => {
            let add = vec![item.addition(*quantity, false)];
            cart.change(Change::new(&[], add, again.as_slice())?).await
        }
        Command::Set { item, quantity, seen, again, .. } => {
            cart.set(item, *quantity, seen, *again).await
        }
        Command::Remove { item, .. } => {
            let is_any_line = item.attributes.is_none();
            cart.remove(|line| item.is(line) || is_any_line && *line.sku == item.sku).await
        }
        Command::Clear { .. } => cart.remove(|_| true).await,
        Command::Change { remove, add, set, again, .. } => {
            let add = add.iter().map(|(item, quantity)| item.addition(*quantity, false));
            let set = set.iter().map(|(item, quantity)| item.addition(*quantity, true));
            cart.check_removals(remove).await?;
            cart.change(Change::new(remove, add.chain(set).collect(), again)?).await
        }
        Command::Show { .. } => cart.show().await,
    }
}

fn parse_id(text: &str) -> Result<AddId, &'static str> {
    parse_add_id(text).ok_or("expected an add_id, as `cart show` prints them")
}

fn parse_item(text: &str) -> Result<(Item, u32), &'static str> {
    let mut parts = text.splitn(3, '=');
    let sku = parts.next().unwrap_or_default().to_owned();
    let quantity = parts.next().map_or(Ok(1), str::parse);
    let quantity = quantity.map_err(|_| "expected SKU[=QUANTITY[=ATTRIBUTES]], such as milk=2")?;
    Ok((Item { sku, attributes: parts.next().map(str::to_owned) }, quantity))
}

impl Item {
    fn is(&self, line: &Line) -> bool {
        let attributes = self.attributes.as_deref().map(normalize_attributes);
        *line.sku == self.sku && line.attributes.as_deref() == attributes.as_deref()
    }

    /// Returns an addition or a setting of this item under a new id.
    fn addition(&self, quantity: u32, is_setting: bool) -> Addition {
        let attributes = self.attributes.as_deref().map(Into::into);
        Addition { attributes, is_setting, ..Addition::new(new_add_id(), &*self.sku, quantity) }
    }
}

impl Change {
    /// Creates a change. The ids in `again`, if there are any, replace those of `add`.
    fn new(remove: &[AddId], mut add: Vec<Addition>, again: &[AddId]) -> Result<Self, Failure> {
        if !again.is_empty() && again.len() != add.len() {
            let why = format!("--again has {} add_ids; expected {}", again.len(), add.len());
            return Err(Failure::arguments(format!("{why}, one for each addition or setting")));
        }
        add.iter_mut().zip(again).for_each(|(added, id)| added.add_id = *id);
        Ok(Self { remove: remove.to_vec(), add, is_retry: !again.is_empty() })
    }

    fn removed_ids(&self) -> Vec<String> {
        self.remove.iter().copied().map(add_id_text).collect()
    }

    fn added_ids(&self) -> Vec<String> {
        self.add.iter().map(|added| add_id_text(added.add_id)).collect()
    }

    /// Returns how to repeat exactly this change. `is_read` says whether the command chose the
    /// removals by a read, which in a retry would also find later additions.
    fn retry_hint(&self, is_read: bool) -> String {
        let removed = self.removed_ids().join(",");
        let added = self.added_ids().join(",");
        match (is_read && !self.remove.is_empty(), self.add.is_empty()) {
            (true, true) => format!("use `cart change` with --remove {removed}"),
            (true, false) => format!("add --seen {removed} --again {added}"),
            (false, false) if !self.is_retry => format!("add --again {added}"),
            (false, _) => "repeat the command".to_owned(),
        }
    }
}

impl<'a> OpenCart<'a> {
    /// Connects, and resumes the session in the file of `--session` unless it is missing or empty.
    async fn connect(flags: &'a CartFlags) -> Result<Self, Failure> {
        let key = flags.format.bytes(&flags.cart)?;
        let client = flags.target.connect().await?;
        let cart = client.cart_with(key, flags.target.options(&flags.bucket, &flags.quorum));
        if let Some(path) = &flags.session {
            match cartwheel_text::read(path) {
                // Ignoring an invalid token, as HTTP does, would overwrite the wrong file.
                Ok(token) if !token.trim().is_empty() => {
                    cart.resume_session(token.trim()).map_err(|why| {
                        let path = path.display();
                        Failure::arguments(format!("{path}: {why}; use a file for each cart"))
                    })?;
                }
                Err(error) if error.kind() != ErrorKind::NotFound => {
                    return Err(Failure::unreadable(path, &error));
                }
                Ok(_) | Err(_) => {}
            }
        }
        Ok(Self { flags, client, cart })
    }

    /// Writes the file of `--session`. A failure is only a warning, since an error would invite a
    /// retry of a write that has succeeded.
    fn save_session(&self) {
        let Some(path) = &self.flags.session else { return };
        let save = || anyhow::Ok(private_file::write(path, &(self.cart.session_token()? + "\n"))?);
        if let Err(why) = save() {
            output::warning(format!("cannot save the session in {}: {why}", path.display()));
        }
    }

    async fn show(&self) -> Result<Exit, Failure> {
        let shown = self.read().await?;
        if self.flags.target.json {
            let session = if self.cart.is_session_truncated() { "truncated" } else { "complete" };
            output::line(ShownCart::new(&shown, session).to_pretty_json());
            return Ok(Exit::Done);
        }
        print_contents(&shown);
        warn_if_degraded(shown.degraded, shown.owners);
        if self.cart.is_session_truncated() {
            output::warning("the session has dropped its oldest changes, so they may be missing");
        }
        Ok(Exit::Done)
    }

    async fn change(&self, mut change: Change) -> Result<Exit, Failure> {
        let written = self.write(&mut change, false).await?;
        self.report(&change, Some(written), None)
    }

    async fn set(
        &self,
        item: &Item,
        quantity: u32,
        seen: &[AddId],
        again: Option<AddId>,
    ) -> Result<Exit, Failure> {
        let add = Vec::from_iter((quantity > 0).then(|| item.addition(quantity, true)));
        if seen.is_empty() && again.is_none() {
            return self.replace(|line| item.is(line), add).await;
        }
        self.check_removals(seen).await?;
        self.change(Change::new(seen, add, again.as_slice())?).await
    }

    async fn remove(&self, is_removed: impl Fn(&Line) -> bool) -> Result<Exit, Failure> {
        self.replace(is_removed, Vec::new()).await
    }

    /// Reads the cart, and replaces the additions of the chosen lines by `add`. After a degraded
    /// read the outcome is unknown, because the lines may have other additions.
    async fn replace(
        &self,
        is_chosen: impl Fn(&Line) -> bool,
        add: Vec<Addition>,
    ) -> Result<Exit, Failure> {
        let shown = self.read().await?;
        let seen = shown.items.iter().filter(|line| is_chosen(line));
        let remove = seen.flat_map(|line| &line.additions).map(|added| added.add_id).collect();
        let mut change = Change { remove, add, is_retry: false };
        if change.remove.is_empty() && change.add.is_empty() {
            if shown.degraded {
                return Err(degraded_failure("nothing was removed", shown.owners));
            }
            return self.report(&change, None, Some(&shown));
        }
        let written = self.write(&mut change, true).await?;
        self.report(&change, Some(written), Some(&shown))?;
        if shown.degraded {
            // The write was acknowledged, so the session must keep it although the command fails.
            self.save_session();
            let outcome = "the change was written, but other additions may remain";
            return Err(degraded_failure(outcome, shown.owners));
        }
        Ok(Exit::Done)
    }

    async fn read(&self) -> Result<CartContents, Failure> {
        self.cart.show().await.map_err(|error| self.failure(error))
    }

    /// Makes the change. New ids that are refused as too old are replaced in it.
    async fn write(&self, change: &mut Change, is_read: bool) -> Result<Written, Failure> {
        let result = if change.is_retry {
            self.retry(change).await
        } else {
            self.cart.change_with_fresh_ids(&change.remove, &mut change.add).await
        };
        result.map_err(|error| {
            let mut failure = self.failure(error);
            if failure.exit == Exit::Unknown {
                failure.message += &format!("; to retry safely, {}", change.retry_hint(is_read));
            }
            failure
        })
    }

    async fn retry(&self, Change { remove, add, .. }: &Change) -> Result<Written, Error> {
        for added in add {
            check_id(&self.client, added.add_id, self.flags.target.timeout).await?;
        }
        if let ([], [added]) = (&remove[..], &add[..]) {
            return self.cart.add_with_id(added).await;
        }
        // A refused change must not change anything, so this check cannot run concurrently.
        self.cart.check_reuse(add).await?;
        self.cart.change(remove, add).await
    }

    /// Validates ids to remove. Whatever is in the cart can be removed, even under an invalid id.
    async fn check_removals(&self, ids: &[AddId]) -> Result<(), Failure> {
        for &add_id in ids {
            if let Err(error) = check_id(&self.client, add_id, self.flags.target.timeout).await
                && !self.read().await?.knows(add_id)
            {
                return Err(failure(error));
            }
        }
        Ok(())
    }

    /// Prints a change with its acknowledgement, and the read on which it was based.
    fn report(
        &self,
        change: &Change,
        written: Option<Written>,
        read: Option<&CartContents>,
    ) -> Result<Exit, Failure> {
        if self.flags.target.json {
            let mut result = written.as_ref().map_or_else(|| json!({}), copies_json);
            result["removed"] = change.removed_ids().into();
            result["add_ids"] = change.added_ids().into();
            if let Some(read) = read {
                result["degraded"] = read.degraded.into();
                result["owners"] = read.owners.into();
            }
            return output::json(&result).map(|()| Exit::Done);
        }
        change.removed_ids().iter().for_each(|id| output::line(format!("removed {id}")));
        change.added_ids().iter().for_each(|id| output::line(format!("add_id {id}")));
        let Some(written) = written else {
            output::line("there is nothing to remove");
            return Ok(Exit::Done);
        };
        print_written(&written, false)
    }

    fn failure(&self, error: Error) -> Failure {
        failure_in(&self.client, &self.flags.bucket, error)
    }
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

fn print_contents(shown: &CartContents) {
    if shown.items.is_empty() {
        output::line(if shown.degraded { "no items found" } else { "the cart is empty" });
    }
    for Line { sku, attributes, quantity, additions } in &shown.items {
        let attributes = attributes.as_deref().unwrap_or_default();
        output::line(output::one_line(&format!("{quantity} × {sku} {attributes}")).trim_end());
        for Addition { add_id, quantity, is_setting, .. } in additions {
            let verb = if *is_setting { "set" } else { "add" };
            let note = if shown.from_session.contains(add_id) { " (from the session)" } else { "" };
            output::line(format!("    {}  {verb} {quantity}{note}", add_id_text(*add_id)));
        }
    }
    for Addition { add_id, sku, .. } in &shown.hidden {
        output::line(format!(
            "hidden: {} of {sku}, which the session removed",
            add_id_text(*add_id)
        ));
    }
    output::line(format!("read: owners {}, fallbacks {}", shown.owners, shown.fallbacks));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn item_has_an_optional_quantity_and_attributes() {
        let parsed =
            |text| parse_item(text).map(|(item, count)| (item.sku, count, item.attributes));
        assert_eq!(parsed("milk"), Ok(("milk".into(), 1, None)));
        assert_eq!(parsed(r#"mug=2="a=b""#), Ok(("mug".into(), 2, Some(r#""a=b""#.into()))));
        assert!(parsed("milk=two").is_err());
    }

    #[test]
    fn retry_hint_names_every_id_that_the_command_line_lacks() {
        let ids = [AddId(1), AddId(2)];
        let [old, new] = ids.map(add_id_text);
        let hint = |remove: &[AddId], add: &[AddId], is_retry, is_read| {
            let add = add.iter().map(|id| Addition::new(*id, "milk", 1)).collect();
            Change { remove: remove.to_vec(), add, is_retry }.retry_hint(is_read)
        };
        let (seen, added) = ids.split_at(1);
        assert_eq!(hint(seen, added, false, true), format!("add --seen {old} --again {new}"));
        assert_eq!(hint(&[], added, false, true), format!("add --again {new}"));
        assert_eq!(hint(seen, &[], false, true), format!("use `cart change` with --remove {old}"));
        assert_eq!(hint(seen, &ids, false, false), format!("add --again {old},{new}"));
        assert_eq!(hint(seen, added, true, false), "repeat the command");
        assert_eq!(hint(seen, &[], false, false), "repeat the command");
    }
}

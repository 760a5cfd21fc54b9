//! Arguments of script commands: nodes, keys, numbers, and whole client requests.

use std::{error::Error, ops::RangeInclusive, str::FromStr, sync::Arc};

use cartwheel_protocol::{
    bucket::BucketName,
    context::Context,
    id::{AddId, NodeId, PutId},
    key::Key,
    object::Addition,
    request::{Operation, Request},
};
use goldenscript::ArgumentConsumer;

/// The error of a script command.
pub(crate) type Failed = Box<dyn Error>;

/// A client request parsed from a script command.
pub(crate) struct ScriptedRequest {
    /// The node that receives the request.
    pub(crate) node: NodeId,
    pub(crate) request: Request,
    /// The name under which the script keeps the context that a read returns.
    pub(crate) keep_as: Option<String>,
    /// The request's number, if the script chooses it.
    pub(crate) number: Option<u64>,
}

impl ScriptedRequest {
    /// Parses `get`, `local`, `accept-loss`, `put`, `delete`, `add`, `cancel` or `change`, followed
    /// by a node, a key, the operation's arguments, and the options `strict`, `r=`, `w=`,
    /// `timeout=` and `number=`. `kept_context` looks up a saved context by name.
    pub(crate) fn parse(
        name: &str,
        args: &mut ArgumentConsumer<'_>,
        kept_context: impl Fn(&str) -> Option<Context>,
    ) -> Result<Self, Failed> {
        let node = parse_node(args)?;
        let bucket = if ["add", "cancel", "change"].contains(&name) { "carts" } else { "default" };
        let key = parse_key(args, bucket)?;
        let keep_as = args.take_key("as").map(str::to_owned);
        let number = parse_option(args, "number")?;
        let quorum = parse_option(args, "r")?.or(parse_option(args, "w")?);
        let timeout_ms = parse_option(args, "timeout")?.unwrap_or(1_000);
        let context = match args.take_key("context") {
            Some(name) => Some(kept_context(name).ok_or(format!("no context {name}"))?),
            None => None,
        };
        let operation = match name {
            "get" => Operation::Get,
            "local" => Operation::GetLocal,
            "accept-loss" => Operation::AcceptLoss,
            "put" => parse_put(args, context)?,
            "delete" => Operation::Delete { context },
            "add" => Operation::Change { cancel: [].into(), add: parse_additions(args)?, context },
            "cancel" => Operation::Change { cancel: parse_add_ids(args)?, add: [].into(), context },
            "change" => {
                let add = parse_additions(args)?;
                Operation::Change { cancel: parse_add_ids(args)?, add, context }
            }
            _ => return Err(format!("no such command: {name}").into()),
        };
        let strict = match args.next_pos() {
            None => false,
            Some("strict") => true,
            Some(other) => return Err(format!("unknown word {other}").into()),
        };
        args.reject_next()?;
        let request = Request { key, operation, quorum, strict, timeout_ms };
        Ok(Self { node, request, keep_as, number })
    }
}

/// Parses the next word as a node: `n1`.
pub(crate) fn parse_node(args: &mut ArgumentConsumer<'_>) -> Result<NodeId, Failed> {
    node_named(args.next_pos().ok_or("a node is missing")?)
}

/// Finds a node by its name.
pub(crate) fn node_named(name: &str) -> Result<NodeId, Failed> {
    let id = name.strip_prefix('n').and_then(|id| u64::from_str_radix(id, 16).ok());
    Ok(NodeId(id.ok_or_else(|| format!("{name} is not a node name"))?))
}

/// Parses the next word as a key: `k`, or with its bucket `carts/k`. With `key_len=` the key's name
/// has that length instead.
pub(crate) fn parse_key(args: &mut ArgumentConsumer<'_>, bucket: &str) -> Result<Key, Failed> {
    let word = args.next_pos().ok_or("a key is missing")?;
    let (bucket, name) = word.split_once('/').unwrap_or((bucket, word));
    let bucket = BucketName::new(bucket).ok_or("invalid bucket name")?;
    let name = match parse_option(args, "key_len")? {
        Some(len) => vec![b'k'; len],
        None => name.as_bytes().to_vec(),
    };
    Ok(Key::new(bucket, name))
}

/// Parses the number of an option such as `r=2`.
pub(crate) fn parse_option<T: FromStr>(
    args: &mut ArgumentConsumer<'_>,
    name: &str,
) -> Result<Option<T>, Failed> {
    let parse = |text: &str| text.parse().map_err(|_| format!("{name}={text} is not a number"));
    Ok(args.take_key(name).map(parse).transpose()?)
}

/// Parses `7`, or an inclusive range such as `5..9`.
pub(crate) fn parse_range(word: &str) -> Result<RangeInclusive<u128>, Failed> {
    let (first, last) = word.split_once("..").unwrap_or((word, word));
    Ok(first.parse()?..=last.parse()?)
}

fn parse_put(
    args: &mut ArgumentConsumer<'_>,
    context: Option<Context>,
) -> Result<Operation, Failed> {
    let value = match parse_option(args, "value_len")? {
        Some(len) => vec![b'v'; len],
        None => args.next_pos().ok_or("a value is missing")?.as_bytes().to_vec(),
    };
    let put_id = PutId(parse_option(args, "id")?.ok_or("id= is missing")?);
    let time_us = parse_option(args, "time")?.unwrap_or(0);
    Ok(Operation::Put { context, put_id, time_us, value: value.into() })
}

/// Parses `sku quantity id=1`. With `id=5..9` or `id="1+5..9"` there is one addition for each id.
fn parse_additions(args: &mut ArgumentConsumer<'_>) -> Result<Arc<[Addition]>, Failed> {
    let sku = match parse_option(args, "sku_len")? {
        Some(len) => "s".repeat(len),
        None => args.next_pos().ok_or("a sku is missing")?.to_owned(),
    };
    let quantity = args.next_pos().ok_or("a quantity is missing")?.parse()?;
    let ids = args.take_key("id").ok_or("id= is missing")?;
    let ranges: Vec<_> = ids.split('+').map(parse_range).collect::<Result<_, _>>()?;
    let addition = |id| Addition::new(AddId(id), sku.as_str(), quantity);
    Ok(ranges.into_iter().flatten().map(addition).collect())
}

/// Parses `1 2 5..9` up to the end of the command.
fn parse_add_ids(args: &mut ArgumentConsumer<'_>) -> Result<Arc<[AddId]>, Failed> {
    let mut ids = Vec::new();
    while let Some(word) = args.next_pos() {
        ids.extend(parse_range(word)?.map(AddId));
    }
    Ok(ids.into())
}

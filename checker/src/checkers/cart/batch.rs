//! Batches of parsed cart operations, sent from the parser threads to the checker thread.
//! Operations have a fixed size and index into their batch, so a batch needs only three
//! allocations.

use xxhash_rust::xxh3::{xxh3_64_with_seed, xxh3_128};

use super::{
    argument::{Argument, Item, Object},
    wait::WaitEvent,
};
use crate::{
    format::draft::{Draft, Subject},
    history::{
        EventType, Process,
        cart::{CartOperation, parse_down_since},
    },
};

/// Events in the order of the history.
#[derive(Debug, Default)]
pub(crate) struct Batch {
    pub(crate) entries: Vec<Entry>,
    items: Vec<NamedItem>,
    /// All strings of the batch, concatenated.
    texts: String,
}

/// An event that the checker needs.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Entry {
    Client(Operation),
    Wait { event: WaitEvent, index: u64, time: i64 },
}

/// One event of a client.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Operation {
    /// The 1-based line number in the file.
    pub(crate) line: u64,
    pub(crate) index: u64,
    pub(crate) time: i64,
    pub(crate) process: u64,
    pub(crate) event_type: EventType,
    pub(crate) operation: CartOperation,
    pub(crate) strict: bool,
    pub(crate) final_read: bool,
    pub(crate) local: bool,
    pub(crate) node: Option<Span>,
    pub(crate) digest: Option<Span>,
    /// The time since which the node has been down, if the error says so.
    pub(crate) down_since: Option<i64>,
    /// Empty in all completions except those of successful reads.
    pub(crate) argument: ArgumentSpans,
}

/// An operation's argument, as ranges into its batch.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ArgumentSpans {
    pub(crate) cart: Name,
    /// The additions that a write attempts or a read returns.
    pub(crate) items: Items,
    /// The additions that are cancelled.
    pub(crate) cancel: Items,
}

/// A cart name or add_id, with its hash.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Name {
    pub(crate) hash: NameHash,
    pub(crate) text: Span,
}

/// The byte range of a string in its batch.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Span {
    start: u32,
    length: u32,
}

/// The 128-bit hash of a cart name or an add_id. Comparing hashes avoids a cache miss per string.
/// Among a billion names, the probability of a collision is below 10⁻²⁰.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, PartialEq)]
pub(crate) struct NameHash(u64, u64);

impl NameHash {
    fn of(name: &str) -> Self {
        let hash = xxh3_128(name.as_bytes());
        Self(hash as u64, (hash >> 64) as u64)
    }

    /// Returns the low 64 bits, for use in hash tables.
    pub(crate) fn short(self) -> u64 {
        self.0
    }
}

/// An addition that is attempted, returned or cancelled.
#[derive(Clone, Copy, Debug)]
pub(crate) struct NamedItem {
    pub(crate) add_id: Name,
    /// The hash of sku and quantity; 0 where only the add_id is known.
    pub(crate) content_hash: u64,
}

/// A range of a batch's items.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Items {
    start: u32,
    end: u32,
}

impl Batch {
    /// Creates an empty batch, sized for `lines` lines of `bytes` bytes in total.
    pub(crate) fn with_capacity(lines: usize, bytes: usize) -> Self {
        Self {
            entries: Vec::with_capacity(lines),
            items: Vec::with_capacity(bytes / 64),
            texts: String::with_capacity(bytes / 2),
        }
    }

    /// Removes all events but keeps the allocations.
    pub(crate) fn clear(&mut self) {
        self.entries.clear();
        self.items.clear();
        self.texts.clear();
    }

    /// Appends an event. Nemesis events are skipped, except those of `wait`.
    ///
    /// # Errors
    /// Fails if the event lacks a required key or is not a cart operation.
    pub(crate) fn push(
        &mut self,
        line: u64,
        event: &Draft<'_>,
        argument: Option<Argument<'_>>,
    ) -> Result<(), String> {
        let Subject { process, event_type, f } = event.subject()?;
        let Process::Client(process) = *process else {
            let Draft { index, time, .. } = *event;
            self.entries.extend(WaitEvent::named(f).map(|event| Entry::Wait {
                event,
                index,
                time,
            }));
            return Ok(());
        };
        let operation = Operation {
            line,
            index: event.index,
            time: event.time,
            process,
            event_type,
            operation: CartOperation::from_name(f)?,
            strict: event.strict,
            final_read: event.final_read,
            local: event.local,
            node: event.node.as_deref().map(|node| self.push_text(node)),
            digest: event.digest.as_deref().map(|digest| self.push_text(digest)),
            down_since: event.error.as_ref().and_then(parse_down_since),
            argument: argument.map(|argument| self.push_argument(&argument)).unwrap_or_default(),
        };
        self.entries.push(Entry::Client(operation));
        Ok(())
    }

    pub(crate) fn text(&self, span: Span) -> &str {
        &self.texts[span.start as usize..][..span.length as usize]
    }

    pub(crate) fn items(&self, items: Items) -> &[NamedItem] {
        &self.items[items.start as usize..items.end as usize]
    }

    fn push_argument(&mut self, argument: &Argument<'_>) -> ArgumentSpans {
        let cart = self.push_name(&argument.cart.0);
        let items = self.push_items(
            argument.items.iter().map(|Object(item)| (&*item.add_id.0, content_hash(item))),
        );
        let cancel = self.push_items(argument.cancel.iter().map(|add_id| (&*add_id.0, 0)));
        ArgumentSpans { cart, items, cancel }
    }

    fn push_items<'a>(&mut self, items: impl Iterator<Item = (&'a str, u64)>) -> Items {
        let start = self.items.len() as u32;
        for (add_id, content_hash) in items {
            let add_id = self.push_name(add_id);
            self.items.push(NamedItem { add_id, content_hash });
        }
        Items { start, end: self.items.len() as u32 }
    }

    fn push_name(&mut self, name: &str) -> Name {
        Name { hash: NameHash::of(name), text: self.push_text(name) }
    }

    fn push_text(&mut self, text: &str) -> Span {
        let start = self.texts.len() as u32;
        self.texts.push_str(text);
        Span { start, length: text.len() as u32 }
    }
}

/// Hashes an item's SKU and quantity. The result is never 0.
fn content_hash(item: &Item<'_>) -> u64 {
    xxh3_64_with_seed(item.sku.0.as_bytes(), item.quantity.into()) | 1
}

//! Batches of parsed cart operations, sent from the parser threads to the checker thread.
//! Operations have a fixed size and index into their batch, so a batch needs only four
//! allocations.

use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed, xxh3_128};

use super::{
    argument::{Argument, Item, Object},
    wait::WaitEvent,
};
use crate::{
    format::{
        draft::{Draft, Subject},
        key_field::KeyField,
    },
    history::{
        EventType, Process, Value,
        cart::{CartOperation, Shown, parse_down_since},
    },
};

/// Events in the order of the history.
#[derive(Debug, Default)]
pub(crate) struct Batch {
    pub(crate) entries: Vec<Entry>,
    /// The values of the [`KeyField`], with their lines.
    pub(crate) keys: Vec<(u64, Value)>,
    items: Vec<NamedItem>,
    lines: Vec<ShownLine>,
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
    /// Empty in completions, except those of successful reads and additions.
    pub(crate) argument: ArgumentSpans,
    pub(crate) session: Option<u64>,
    pub(crate) shown: Option<ShownSpans>,
}

/// What a read showed its client, as ranges into its batch.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ShownSpans {
    /// The start and the end of the range of lines.
    lines: (u32, u32),
    pub(crate) is_truncated: bool,
    pub(crate) reap_floor: Option<Span>,
}

/// One line that a client was shown.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ShownLine {
    /// The hash of SKU and attributes.
    pub(crate) line: u64,
    pub(crate) quantity: u64,
    pub(crate) additions: Items,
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
    /// The default where only the add_id is known.
    pub(crate) content: Content,
}

/// Everything about an addition but its id.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(crate) struct Content {
    /// The hash of SKU and attributes.
    pub(crate) line: u64,
    pub(crate) quantity: u32,
    pub(crate) is_setting: bool,
    /// The length of SKU and attributes.
    pub(crate) bytes: u16,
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
            keys: Vec::new(),
            items: Vec::with_capacity(bytes / 64),
            lines: Vec::new(),
            texts: String::with_capacity(bytes / 2),
        }
    }

    /// Removes all events but keeps the allocations.
    pub(crate) fn clear(&mut self) {
        self.entries.clear();
        self.keys.clear();
        self.items.clear();
        self.lines.clear();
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
        self.keys.extend(KeyField::of(process, &event.extras).map(|key| (line, key.clone())));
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
            session: event.session,
            shown: event
                .shown
                .as_ref()
                .map(|shown| self.push_shown(shown, event.reap_floor.as_deref())),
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

    pub(crate) fn lines(&self, ShownSpans { lines: (start, end), .. }: ShownSpans) -> &[ShownLine] {
        &self.lines[start as usize..end as usize]
    }

    fn push_shown(&mut self, shown: &Shown, reap_floor: Option<&str>) -> ShownSpans {
        let start = self.lines.len() as u32;
        for line in &shown.lines {
            let additions = self.push_ids(line.add_ids.iter().map(String::as_str));
            let hash = line_hash(&line.sku, line.attributes.as_deref());
            self.lines.push(ShownLine { line: hash, quantity: line.quantity, additions });
        }
        ShownSpans {
            lines: (start, self.lines.len() as u32),
            is_truncated: shown.is_truncated,
            reap_floor: reap_floor.map(|floor| self.push_text(floor)),
        }
    }

    fn push_argument(&mut self, argument: &Argument<'_>) -> ArgumentSpans {
        let cart = self.push_name(&argument.cart.0);
        let items = self
            .push_items(argument.items.iter().map(|Object(item)| (&*item.add_id.0, content(item))));
        let cancel = self.push_ids(argument.cancel.iter().map(|add_id| &*add_id.0));
        ArgumentSpans { cart, items, cancel }
    }

    fn push_ids<'a>(&mut self, add_ids: impl Iterator<Item = &'a str>) -> Items {
        self.push_items(add_ids.map(|add_id| (add_id, Content::default())))
    }

    fn push_items<'a>(&mut self, items: impl Iterator<Item = (&'a str, Content)>) -> Items {
        let start = self.items.len() as u32;
        for (add_id, content) in items {
            let add_id = self.push_name(add_id);
            self.items.push(NamedItem { add_id, content });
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

fn content(item: &Item<'_>) -> Content {
    let attributes = item.attributes.as_ref().map(|attributes| &*attributes.0);
    let bytes = item.sku.0.len() + attributes.map_or(0, str::len);
    Content {
        line: line_hash(&item.sku.0, attributes),
        quantity: item.quantity,
        is_setting: item.is_setting,
        bytes: bytes.try_into().unwrap_or(u16::MAX),
    }
}

fn line_hash(sku: &str, attributes: Option<&str>) -> u64 {
    xxh3_64_with_seed(sku.as_bytes(), attributes.map_or(0, |text| xxh3_64(text.as_bytes())))
}

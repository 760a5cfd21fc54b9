//! Entries: the operations of any workload, in the one form that the timeline needs.

use std::collections::BTreeMap;

use cartwheel_campaign::words::counted;
use cartwheel_checker::{
    Event, EventType, Process, Value,
    cart::{CartValue, Item},
    cas_register::Request,
};

use super::excerpt;
use crate::history::{History, faults::Faults};

/// What the operations of a history act on. The events alone do not say: `["a", null]` may begin a
/// read of a cart or of a register.
#[derive(Clone, Copy, Debug)]
pub enum Model {
    Carts,
    Registers,
    Set,
}

/// One operation of a client.
pub(super) struct Entry {
    pub(super) client: u64,
    /// The position of the invocation in the history, which identifies the operation.
    pub(super) position: usize,
    pub(super) invocation: Event,
    pub(super) completion: Option<Event>,
    pub(super) content: Content,
}

/// What an operation did. Items are named by their add_ids, and elements of sets by their JSON.
#[derive(Default)]
pub(super) struct Content {
    /// Empty if the history has no keys.
    pub(super) key: String,
    /// The request and its result in a few words: `add 1 × milk`, `cas 1→2`.
    pub(super) label: String,
    pub(super) added: Option<String>,
    pub(super) removed: Vec<String>,
    /// The items that it returned, if it is a successful read of a cart or a set.
    pub(super) returned: Option<Vec<String>>,
}

/// Streams the operations in the order of their completions, and then those that never completed.
/// Returns the faults, with the same kind of times.
pub(super) fn scan(history: &History, model: Model, mut visit: impl FnMut(Entry)) -> Faults {
    let mut faults = Faults::default();
    let mut open = BTreeMap::new();
    let mut latest = 0;
    for (position, mut event) in history.events().enumerate() {
        if !history.has_times() {
            event.time = position as i64;
        } else if event.time < 0 {
            event.time = latest;
        }
        latest = event.time;

        if event.process == Process::nemesis() {
            faults.observe(event);
        } else if let Process::Client(client) = event.process {
            if event.event_type == EventType::Invoke {
                open.insert(client, (position, event));
            } else if let Some(invocation) = open.remove(&client) {
                visit(Entry::new(model, client, invocation, Some(event)));
            }
        }
    }

    open.into_iter()
        .for_each(|(client, invocation)| visit(Entry::new(model, client, invocation, None)));
    faults
}

/// Returns the name of a set's element.
pub(crate) fn element_name(element: &Value) -> String {
    serde_json::to_string(element).unwrap_or_else(|_| element.to_string())
}

impl Entry {
    fn new(
        model: Model,
        client: u64,
        (position, invocation): (usize, Event),
        completion: Option<Event>,
    ) -> Self {
        // Jepsen's clients may leave the value out of other completions.
        let result =
            completion.as_ref().filter(|it| it.event_type == EventType::Ok && it.f == "read");
        let event = result.unwrap_or(&invocation);
        let content = match model {
            Model::Carts => Content::of_cart(event),
            Model::Registers => Content::of_register(event),
            Model::Set => Content::of_set(event),
        };
        let content =
            content.unwrap_or_else(|| Content::labelled(format!("{} {:#}", event.f, event.value)));

        let mut entry = Self { client, position, invocation, completion, content };
        let flags = [
            ("local ", entry.has_flag(|event| event.local)),
            ("strict ", entry.has_flag(|event| event.strict)),
            ("final ", entry.has_flag(|event| event.final_read)),
        ];
        for (word, _) in flags.into_iter().filter(|(_, is_set)| *is_set) {
            entry.content.label.insert_str(0, word);
        }
        entry
    }

    /// The times of its invocation and of its last event.
    pub(super) fn span(&self) -> [i64; 2] {
        let from = self.invocation.time;
        [from, self.completion.as_ref().map_or(from, |event| event.time.max(from))]
    }

    /// How it ended; `Info` if it never did.
    pub(super) fn outcome(&self) -> EventType {
        self.completion.as_ref().map_or(EventType::Info, |event| event.event_type)
    }

    /// The node that the client contacted.
    pub(super) fn node(&self) -> Option<String> {
        let completed = self.completion.as_ref().and_then(|event| event.node.as_deref());
        completed.or(self.invocation.node.as_deref()).map(excerpt)
    }

    pub(super) fn served_by(&self) -> Option<String> {
        self.completion.as_ref()?.served_by().map(excerpt)
    }

    fn has_flag(&self, is_set: impl Fn(&Event) -> bool) -> bool {
        is_set(&self.invocation) || self.completion.as_ref().is_some_and(is_set)
    }
}

impl Content {
    fn labelled(label: String) -> Self {
        Self { label, ..Self::default() }
    }

    fn of_cart(event: &Event) -> Option<Self> {
        let (cart, removed, added) = match CartValue::from_event(event).ok()? {
            CartValue::Add { cart, item } => (cart, Vec::new(), Some(item)),
            CartValue::Cancel { cart, add_ids } => (cart, add_ids, None),
            CartValue::Change { cart, cancel, add } => (cart, cancel, add),
            CartValue::Read { cart, items } => {
                let returned = items.map(|items| items.into_iter().map(|it| it.add_id).collect());
                return Some(Self { key: cart, ..Self::of_read(returned, "item") });
            }
        };

        let mut steps = Vec::new();
        if !removed.is_empty() || added.is_none() {
            steps.push(format!("remove {}", counted(removed.len() as u64, "item")));
        }
        if let Some(Item { quantity, sku, .. }) = &added {
            steps.push(format!("add {quantity} × {sku}"));
        }
        let added = added.map(|item| item.add_id);
        Some(Self { key: cart, label: steps.join(" and "), added, removed, returned: None })
    }

    fn of_register(event: &Event) -> Option<Self> {
        let (key, request) = Request::from_event(event).ok()?;
        let has_no_result = event.f == "read" && event.event_type == EventType::Invoke;
        let mut content =
            Self::labelled(if has_no_result { event.f.clone() } else { request.to_string() });
        if *key != Value::Nil {
            content.key = format!("key {key}");
        }
        Some(content)
    }

    fn of_set(event: &Event) -> Option<Self> {
        match (event.f.as_str(), event.event_type) {
            ("add", _) => {
                let added = Some(element_name(&event.value));
                Some(Self { added, ..Self::labelled(format!("add {:#}", event.value)) })
            }
            ("read", EventType::Ok) => {
                let elements = event.value.elements().unwrap_or_default();
                let returned = elements.into_iter().map(element_name).collect();
                Some(Self::of_read(Some(returned), "element"))
            }
            ("read", _) => Some(Self::of_read(None, "element")),
            _ => None,
        }
    }

    fn of_read(returned: Option<Vec<String>>, noun: &str) -> Self {
        let label = match &returned {
            Some(items) => format!("read of {}", counted(items.len() as u64, noun)),
            None => "read".to_owned(),
        };
        Self { returned, ..Self::labelled(label) }
    }
}

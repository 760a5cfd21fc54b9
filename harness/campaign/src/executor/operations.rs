//! Planned operations: client requests as data that can be saved, replayed and shrunk.

use std::fmt;

use cartwheel_checker::{
    Event, EventType, Process, Value,
    cart::{CartValue, Item},
    cas_register::Request,
};
use serde::{Deserialize, Serialize};

use crate::{
    cluster_api::AtomicAction, executor::bursts::FIRST_BURST_PROCESS, fault::NodeNumber,
    workload::Workload,
};

/// One client operation on a register or a cart. With neither `cancel` nor `add`, a cart is read.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct PlannedOperation {
    /// The start time, in microseconds since the workload started.
    pub at_us: u64,
    /// The index of the client.
    pub thread: u64,
    /// In a cas workload, the register's key and the operation on it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub register: Option<(i64, AtomicAction)>,
    /// The cart; empty in a cas workload.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub cart: String,
    /// The ids of the additions to cancel.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub cancel: Vec<String>,
    /// The item to add, as `add_id`, SKU and quantity.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub add: Option<(String, String, u32)>,
    /// The attributes of that item.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub attributes: Option<String>,
    /// Whether that item sets the quantity of its line.
    #[serde(default, skip_serializing_if = "is_false")]
    pub is_setting: bool,
    /// Whether to use a strict quorum.
    #[serde(default, skip_serializing_if = "is_false")]
    pub strict: bool,
    /// The node to try first; with `None`, the client library chooses.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<NodeNumber>,
    /// Whether failover to other nodes is disabled.
    #[serde(default, skip_serializing_if = "is_false")]
    pub only: bool,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde requires this signature")]
fn is_false(value: &bool) -> bool {
    !value
}

impl PlannedOperation {
    /// Extracts the operations from a history, except the final reads and the bursts, which a
    /// replay generates again. The last `pinned_clients` of the `threads` clients do not fail over.
    pub fn of_history(events: &[Event], threads: u64, pinned_clients: u64) -> Vec<Self> {
        let operation = |event: &Event| {
            let Process::Client(process) = event.process else { return None };
            if event.event_type != EventType::Invoke
                || event.final_read
                || process >= FIRST_BURST_PROCESS
            {
                return None;
            }
            let thread = process % threads.max(1);
            let common = Self {
                at_us: event.time as u64 / 1_000,
                thread,
                strict: event.strict,
                node: event.node.as_ref().and_then(|node| node.parse().ok()),
                only: thread + pinned_clients >= threads,
                ..Self::default()
            };
            if let Some(register) = register_operation(event) {
                return Some(Self { register: Some(register), ..common });
            }
            let (cart, cancel, add) = match CartValue::from_event(event).ok()? {
                CartValue::Add { cart, item } => (cart, Vec::new(), Some(item)),
                CartValue::Cancel { cart, add_ids } => (cart, add_ids, None),
                CartValue::Change { cart, cancel, add } => (cart, cancel, add),
                CartValue::Read { cart, .. } => (cart, Vec::new(), None),
            };
            let attributes = add.as_ref().and_then(|item| item.attributes.clone());
            let is_setting = add.as_ref().is_some_and(|item| item.is_setting);
            let add = add.map(|Item { add_id, sku, quantity, .. }| (add_id, sku, quantity));
            Some(Self { cart, cancel, add, attributes, is_setting, ..common })
        };
        events.iter().filter_map(operation).collect()
    }

    /// Returns the cart operation in the checker's format.
    pub(super) fn value(&self) -> CartValue {
        let Self { cart, cancel, add, attributes, is_setting, .. } = self.clone();
        let item = add.map(|(add_id, sku, quantity)| Item {
            add_id,
            sku,
            attributes,
            quantity,
            is_setting,
        });
        match (cancel.is_empty(), item) {
            (true, None) => CartValue::Read { cart, items: None },
            (true, Some(item)) => CartValue::Add { cart, item },
            (false, None) => CartValue::Cancel { cart, add_ids: cancel },
            (false, add) => CartValue::Change { cart, cancel, add },
        }
    }
}

/// Returns the key and the operation of an event of a cas workload.
fn register_operation(event: &Event) -> Option<(i64, AtomicAction)> {
    let Ok((Value::Int(key), request)) = Request::from_event(event) else { return None };
    let action = match request {
        Request::Read(_) => AtomicAction::Read,
        Request::Write(Value::Int(new)) => AtomicAction::Write(new),
        Request::Cas { old: Value::Int(old), new: Value::Int(new) } => {
            AtomicAction::Cas { old, new }
        }
        Request::Write(_) | Request::Cas { .. } => return None,
    };
    Some((*key, action))
}

impl fmt::Display for PlannedOperation {
    /// Formats as `client 3 reads cart-1 at n2, strictly`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { thread, cart, cancel, add, .. } = self;
        let verb = if self.is_setting { "sets" } else { "adds" };
        write!(f, "client {thread} ")?;
        match (self.register, cancel.len(), add) {
            (Some((key, action)), ..) => {
                write!(f, "invokes {action} on {}", Workload::register_name(key))?;
            }
            (None, 0, None) => write!(f, "reads {cart}")?,
            (None, 0, Some((add_id, sku, quantity))) => {
                write!(f, "{verb} {quantity} {sku} ({add_id}) to {cart}")?;
            }
            (None, _, None) => write!(f, "removes {} from {cart}", cancel.join(", "))?,
            (None, _, Some((add_id, sku, quantity))) => {
                let gone = cancel.join(", ");
                write!(f, "removes {gone} and {verb} {quantity} {sku} ({add_id}) in {cart}")?;
            }
        }
        self.node.iter().try_for_each(|node| write!(f, " at {node}"))?;
        f.write_str(if self.strict { ", strictly" } else { "" })
    }
}

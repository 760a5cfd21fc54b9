//! Planned operations: what clients do, as data, so that it can be saved, replayed and shrunk.

use std::fmt;

use cartwheel_checker::{
    Event, EventType, Process,
    cart::{CartValue, Item},
};
use serde::{Deserialize, Serialize};

use crate::fault::NodeNumber;

/// One operation of a client on a cart: a change, or a read if it changes nothing.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct PlannedOperation {
    /// When it begins, in microseconds since the clients began.
    pub at_us: u64,
    /// The client, one of those that work at the same time.
    pub thread: u64,
    /// The cart.
    pub cart: String,
    /// The add_ids of the additions that go.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub cancel: Vec<String>,
    /// The addition that comes: its add_id, article and quantity.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub add: Option<(String, String, u32)>,
    /// Whether only owners count.
    #[serde(default, skip_serializing_if = "is_false")]
    pub strict: bool,
    /// The node that is asked first; `None` leaves the choice to the client library.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<NodeNumber>,
    /// Whether no other node is asked after it.
    #[serde(default, skip_serializing_if = "is_false")]
    pub only: bool,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde asks for it so")]
fn is_false(value: &bool) -> bool {
    !value
}

impl PlannedOperation {
    /// The operations that a history tells of, without the final reads. Of `threads` clients the
    /// last ones are `pinned_clients`: they ask one node and no other.
    pub fn of_history(events: &[Event], threads: u64, pinned_clients: u64) -> Vec<Self> {
        let operation = |event: &Event| {
            let Process::Client(process) = event.process else { return None };
            if event.event_type != EventType::Invoke || event.final_read {
                return None;
            }
            let thread = process % threads.max(1);
            let (cart, cancel, add) = match CartValue::from_event(event).ok()? {
                CartValue::Add { cart, item } => (cart, Vec::new(), Some(item)),
                CartValue::Cancel { cart, add_ids } => (cart, add_ids, None),
                CartValue::Change { cart, cancel, add } => (cart, cancel, add),
                CartValue::Read { cart, .. } => (cart, Vec::new(), None),
            };
            Some(Self {
                at_us: event.time as u64 / 1_000,
                thread,
                cart,
                cancel,
                add: add.map(|Item { add_id, sku, quantity }| (add_id, sku, quantity)),
                strict: event.strict,
                node: event.node.as_ref().and_then(|node| node.parse().ok()),
                only: thread + pinned_clients >= threads,
            })
        };
        events.iter().filter_map(operation).collect()
    }

    /// The operation as the checker knows it.
    pub(super) fn value(&self) -> CartValue {
        let Self { cart, cancel, add, .. } = self.clone();
        let item = add.map(|(add_id, sku, quantity)| Item { add_id, sku, quantity });
        match (cancel.is_empty(), item) {
            (true, None) => CartValue::Read { cart, items: None },
            (true, Some(item)) => CartValue::Add { cart, item },
            (false, None) => CartValue::Cancel { cart, add_ids: cancel },
            (false, add) => CartValue::Change { cart, cancel, add },
        }
    }
}

impl fmt::Display for PlannedOperation {
    /// `client 3 adds 2 milk to cart-1 at n2, strictly`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { thread, cart, cancel, add, .. } = self;
        write!(f, "client {thread} ")?;
        match (cancel.len(), add) {
            (0, None) => write!(f, "reads {cart}")?,
            (0, Some((add_id, sku, quantity))) => {
                write!(f, "adds {quantity} {sku} ({add_id}) to {cart}")?;
            }
            (_, None) => write!(f, "removes {} from {cart}", cancel.join(", "))?,
            (_, Some((add_id, sku, quantity))) => {
                let gone = cancel.join(", ");
                write!(f, "removes {gone} and adds {quantity} {sku} ({add_id}) in {cart}")?;
            }
        }
        self.node.iter().try_for_each(|node| write!(f, " at {node}"))?;
        f.write_str(if self.strict { ", strictly" } else { "" })
    }
}

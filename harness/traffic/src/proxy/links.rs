//! Link states, and change notifications for open connections.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use cartwheel_campaign::fault::Link;
use tokio::sync::watch;

/// The state of one link. The default is a sound one.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct LinkState {
    /// Whether nothing gets through. Connections stay open and wait.
    pub cut: bool,
    /// Whether new connections are refused as long as it is cut; otherwise they hang.
    pub refuses: bool,
    /// The standing one-way delay, which no fault changes.
    pub latency: Duration,
    /// The one-way delay that faults add.
    pub delay: Duration,
    /// Throughput limit of each connection, in bytes per second.
    pub bytes_per_s: Option<u64>,
    /// Grows whenever the connections over it are lost: those from before are closed.
    pub losses: u64,
}

type Table = Arc<BTreeMap<Link, LinkState>>;

/// The states of all links. Links that were never changed are sound.
#[derive(Debug)]
pub struct Links {
    table: watch::Sender<Table>,
}

/// One connection's view of one link.
#[derive(Clone, Debug)]
pub(super) struct LinkView {
    link: Link,
    table: watch::Receiver<Table>,
}

impl Default for Links {
    fn default() -> Self {
        Self { table: watch::Sender::new(Table::default()) }
    }
}

impl Links {
    /// Changes one link, at once for all its connections. Returns whether its state is another now.
    pub fn change(&self, link: Link, change: impl FnOnce(&mut LinkState)) -> bool {
        self.table.send_if_modified(|table| {
            let before = table.get(&link).copied().unwrap_or_default();
            let mut after = before;
            change(&mut after);
            if after != before {
                Arc::make_mut(table).insert(link, after);
            }
            after != before
        })
    }

    /// Makes every link sound. Connections that were lost stay lost.
    #[cfg(test)]
    pub(super) fn heal(&self) {
        self.table.send_modify(|table| {
            for state in Arc::make_mut(table).values_mut() {
                *state = LinkState { losses: state.losses, ..LinkState::default() };
            }
        });
    }

    /// The present state of a link.
    pub fn state(&self, link: Link) -> LinkState {
        self.table.borrow().get(&link).copied().unwrap_or_default()
    }

    pub(super) fn view(&self, link: Link) -> LinkView {
        LinkView { link, table: self.table.subscribe() }
    }
}

impl LinkView {
    pub(super) fn now(&self) -> LinkState {
        self.table.borrow().get(&self.link).copied().unwrap_or_default()
    }

    /// Waits until the state of the link is such. Waits for ever if the table is gone: then the
    /// whole cluster ends.
    pub(super) async fn until(&mut self, is_such: impl Fn(&LinkState) -> bool) -> LinkState {
        let link = self.link;
        let state = |table: &Table| table.get(&link).copied().unwrap_or_default();
        let reached = self.table.wait_for(|table| is_such(&state(table))).await;
        let reached = reached.map(|table| state(&table));
        match reached {
            Ok(state) => state,
            Err(_) => std::future::pending().await,
        }
    }
}

#[cfg(test)]
mod tests {
    use cartwheel_campaign::fault::{Link, NodeNumber};

    use super::{LinkState, Links};

    #[test]
    fn healing_restores_links_but_not_closed_connections() {
        let links = Links::default();
        let there = Link { from: NodeNumber(0), to: NodeNumber(1) };
        let back = Link { from: there.to, to: there.from };
        links.change(there, |state| {
            state.cut = true;
            state.bytes_per_s = Some(10);
            state.losses += 1;
        });
        assert!(links.state(there).cut);
        assert_eq!(links.state(back), LinkState::default(), "the other direction is sound");
        links.heal();
        assert_eq!(links.state(there), LinkState { losses: 1, ..LinkState::default() });
    }
}

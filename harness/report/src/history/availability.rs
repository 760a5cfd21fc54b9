//! Availability as a share of the clients' time.
//!
//! A share of requests would flatter a store that blocks its clients, because a client that waits
//! for a timeout sends few requests. Instead, the time between two consecutive writes of a client
//! counts as available if both succeeded. Reads are measured in the same way.

use std::{collections::BTreeMap, time::Duration};

use cartwheel_campaign::{executor::FIRST_BURST_PROCESS, words::percent};
use cartwheel_checker::writable::ClientKind;

use super::Operation;

/// The availability of a history's reads and writes, without bursts and final reads.
#[derive(Debug, Default)]
pub(crate) struct Availability {
    /// The number of clients. After an unknown outcome, a client adds it to its process number. If
    /// it is 0, which means unknown, each process counts as a client.
    pub(crate) concurrency: u64,
    /// The time that an operation had to succeed, if the history records it.
    pub(crate) timeout: Option<Duration>,
    /// The longest time in which writes were attempted and none was acknowledged.
    pub(crate) longest_gap_ms: Option<f64>,
    /// The end of the latest quiet point, during which the clients were held back.
    pub(crate) resumed_ns: i64,
    /// Whether a `cas` failed, and whether the history marks those that met another value.
    pub(super) has_failed_cas: bool,
    pub(super) marks_conditions: bool,
    failover_reads: Uptime,
    all_reads: Uptime,
    pub(crate) cart_writes: BTreeMap<ClientKind, Uptime>,
    all_writes: Uptime,
}

/// The time for which one kind of operation was available, summed over the clients.
#[derive(Debug, Default)]
pub(crate) struct Uptime {
    available_us: u64,
    total_us: u64,
    /// When each client's latest operation completed, and whether it succeeded.
    latest: BTreeMap<u64, (i64, bool)>,
}

impl Availability {
    /// Takes the next completed operation.
    pub(super) fn observe(&mut self, operation: &Operation) {
        let is_burst = operation.client >= FIRST_BURST_PROCESS;
        if is_burst || operation.is_final || operation.latency_ms().is_none() {
            return;
        }

        let client = operation.client.checked_rem(self.concurrency).unwrap_or(operation.client);
        let record = |uptime: &mut Uptime| uptime.record(client, operation, self.resumed_ns);
        if operation.is_read() {
            record(&mut self.all_reads);
            if operation.kind == ClientKind::Failover {
                record(&mut self.failover_reads);
            }
        } else if !operation.cart().is_empty() {
            record(self.cart_writes.entry(operation.kind).or_default());
        }
        if operation.is_write {
            record(&mut self.all_writes);
        }
    }

    /// Whether outages cannot be told from answers. Jepsen records a `cas` that met another value
    /// like any other failure.
    pub(crate) fn is_ambiguous(&self) -> bool {
        self.has_failed_cas && !self.marks_conditions
    }

    /// Names the time limit that the shares rest on: `within 2s`.
    pub(crate) fn limit(&self) -> String {
        match self.timeout {
            Some(timeout) => format!("within {}", humantime::format_duration(timeout)),
            None => "at any latency".to_owned(),
        }
    }

    /// Returns the headline figure: that of the sloppy cart clients that may fail over or, if there
    /// are none, of all clients.
    pub(crate) fn writes(&self) -> &Uptime {
        self.cart_writes.get(&ClientKind::Failover).unwrap_or(&self.all_writes)
    }

    /// Formats the figures of the cart clients that the headline may leave out, if there are any:
    /// `strict 86%, pinned 43%`.
    pub(crate) fn other_writes(&self) -> Option<String> {
        let mut shares = Vec::new();
        for (kind, name) in [(ClientKind::Strict, "strict"), (ClientKind::Pinned, "pinned")] {
            let share = self.cart_writes.get(&kind).and_then(Uptime::percent);
            shares.extend(share.map(|share| format!("{name} {share}")));
        }
        (!shares.is_empty()).then(|| shares.join(", "))
    }

    /// Returns the figure for the cart reads of the same clients as [`Self::writes`].
    pub(crate) fn reads(&self) -> &Uptime {
        if self.cart_writes.contains_key(&ClientKind::Failover) {
            &self.failover_reads
        } else {
            &self.all_reads
        }
    }
}

impl Uptime {
    fn record(&mut self, client: u64, operation: &Operation, resumed_ns: i64) {
        let to_ns = operation.completed.time_ns;
        let previous = self.latest.insert(client, (to_ns, operation.is_ok()));
        let (from_ns, was_ok) = previous.unwrap_or((operation.invoked.time_ns, true));
        let us = to_ns.saturating_sub(from_ns.max(resumed_ns)).max(0) as u64 / 1_000;
        self.total_us += us;
        if was_ok && operation.is_ok() {
            self.available_us += us;
        }
    }

    /// Returns the available share from 0 to 1; `None` if no time was measured.
    pub(crate) fn fraction(&self) -> Option<f64> {
        (self.total_us > 0).then(|| self.available_us as f64 / self.total_us as f64)
    }

    /// Formats the same share as a percentage.
    pub(crate) fn percent(&self) -> Option<String> {
        (self.total_us > 0).then(|| percent(self.available_us, self.total_us))
    }
}

#[cfg(test)]
mod tests {
    use cartwheel_checker::{
        Event,
        EventType::{self, Fail, Info, Invoke, Ok},
        Process, Value,
        cart::{CartValue, Item},
    };

    use super::{super::History, *};

    /// Returns the events of an addition. Times are in milliseconds.
    fn add(process: u64, from: i64, to: i64, outcome: EventType) -> Vec<Event> {
        let add = CartValue::Add { cart: "c".into(), item: Item::new("a", "milk", 1) };
        let event = |kind, ms: i64| Event::cart(kind, process, add.clone()).at(0, ms * 1_000_000);
        vec![event(Invoke, from), event(outcome, to)]
    }

    /// Measures a single client, whose writes succeed until 60 ms and at 100 ms.
    fn measure(between: Vec<Event>, last_process: u64) -> Option<f64> {
        let setup: Value = serde_json::from_str(r#"{"concurrency": 1}"#).expect("JSON");
        let setup = vec![Event { process: Process::harness(), ..Event::nemesis("setup", setup) }];
        let last = add(last_process, 99, 100, Ok);
        let events = [setup, add(0, 0, 1, Ok), add(0, 59, 60, Ok), between, last].concat();
        History::new(events, &[]).availability.writes().fraction()
    }

    #[test]
    fn outage_counts_the_same_whether_writes_block_or_fail_at_once() {
        let refused = (61..99).flat_map(|ms| add(0, ms, ms, Fail)).collect();
        assert_eq!(measure(refused, 0), Some(0.6));
        assert_eq!(measure(add(0, 61, 90, Info), 1), Some(0.6));
    }

    #[test]
    fn reads_and_writes_cover_the_same_clients() {
        let read = |process, outcome| {
            let read = CartValue::Read { cart: "c".into(), items: None };
            let event = |kind| Event::cart(kind, process, read.clone()).with_strict(process == 1);
            vec![event(Invoke).at(0, 0), event(outcome).at(0, 1_000_000)]
        };
        let events = [read(0, Ok), read(1, Fail), add(0, 1, 2, Ok)].concat();
        assert_eq!(History::new(events, &[]).availability.reads().fraction(), Some(1.0));
    }

    #[test]
    fn bursts_and_quiet_points_do_not_count() {
        assert_eq!(measure(add(FIRST_BURST_PROCESS, 61, 90, Fail), 0), Some(1.0));
        let quiet = vec![Event::nemesis("quiet", "reached").at(0, 90_000_000)];
        assert_eq!(measure([add(0, 69, 70, Fail), quiet].concat(), 0), Some(0.75));
    }
}

//! Entry tracing: records when each node stored, synced or dropped one entry of one key.

use std::{
    collections::{BTreeSet, VecDeque},
    fmt,
};

use cartwheel_protocol::{
    FreeSpace, Input, Priority, Timer,
    id::{NodeId, RequestId},
    key::RecordKey,
    object::{Entry, Object, Value},
    record::Stored,
    request::Response,
    shard_of,
    view::View,
};

use crate::{cluster::Cluster, host::with_node_names};

/// An entry that is worth following.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Subject {
    /// The key of its object.
    pub key: RecordKey,
    /// Its add_id or put_id.
    pub entry: u128,
    /// The time from which on nothing is noted any more, in microseconds.
    pub until_us: u64,
}

/// A subject, and what was noted of it.
#[derive(Clone, Debug)]
pub(crate) struct Watch {
    subject: Subject,
    /// The same as carts that are plain values have it in their text.
    text: String,
    /// What each host holds, by number.
    holds: Vec<Holds>,
    /// The record of each host, as the steps told it last.
    records: Vec<Stored>,
    /// The requests for the key: of clients, by host and number, and between nodes.
    asked: BTreeSet<(usize, u64)>,
    requests: BTreeSet<RequestId>,
    pub(crate) events: Vec<EntryEvent>,
    /// The last steps of shards that had to do with the key, in words.
    steps: VecDeque<String>,
    /// The same when a host last took the entry in or dropped it.
    steps_to_change: VecDeque<String>,
}

/// The number of steps that are remembered.
const MAX_STEPS: usize = 60;

/// One event in the trace of an entry.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct EntryEvent {
    /// The time, in microseconds.
    pub at_us: u64,
    /// The number of the host.
    pub host: usize,
    /// What happened to the entry there.
    pub what: &'static str,
    /// The input of the node that caused it, or the fault.
    pub cause: String,
    /// The number of hosts that hold it durably from then on, and have not dropped it.
    pub durable: usize,
}

#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
struct Holds {
    written: bool,
    durable: bool,
}

impl Cluster {
    /// Follows an entry from now on.
    pub fn watch(&mut self, subject: Subject) {
        self.watched = Some(Watch {
            text: hyphenated(subject.entry),
            subject,
            holds: Vec::new(),
            records: Vec::new(),
            asked: BTreeSet::new(),
            requests: BTreeSet::new(),
            events: Vec::new(),
            steps: VecDeque::new(),
            steps_to_change: VecDeque::new(),
        });
    }

    /// The trace of the watched entry so far.
    pub fn entry_events(&self) -> &[EntryEvent] {
        self.watched.as_ref().map_or(&[], |watch| &watch.events)
    }

    /// The last steps that had to do with the watched key, oldest first: what nodes received, and
    /// what they answered.
    pub fn last_steps(&self) -> impl Iterator<Item = &str> {
        self.watched.iter().flat_map(|watch| &watch.steps).map(String::as_str)
    }

    /// The same up to the last moment at which a node took the watched entry in or dropped it. The
    /// reads that show that it is gone come later, and are many.
    pub fn steps_to_last_change(&self) -> impl Iterator<Item = &str> {
        self.watched.iter().flat_map(|watch| &watch.steps_to_change).map(String::as_str)
    }

    /// Notes a step that has to do with the watched key.
    pub(crate) fn note_step(&mut self, host: usize, what: impl FnOnce() -> String) {
        let Some(watch) = &mut self.watched else { return };
        let at_us = self.now_us;
        let what = with_node_names(&what());
        if at_us > watch.subject.until_us {
            return;
        }
        if watch.steps.len() == MAX_STEPS {
            watch.steps.pop_front();
        }
        let seconds = at_us / 1_000_000;
        let millis = at_us / 1_000 % 1_000;
        watch.steps.push_back(format!("{seconds}.{millis:03} s n{} {what}", host + 1));
    }

    /// Notes an input of a shard, if it has to do with the watched key.
    pub(crate) fn note_input(&mut self, host: usize, shard: u16, input: &Input) {
        let (Some(watch), Some(process)) = (&mut self.watched, &self.hosts[host].process) else {
            return;
        };
        let partition = watch.subject.key.partition;
        if !watch.follows(host, input) || shard_of(partition, process.shards.len() as u16) != shard
        {
            return;
        }
        let own = self.hosts[host].view_of(partition);
        let more = match (input, own) {
            (Input::View(view), _) => format!("; owners {}", watch.owners(view)),
            (Input::Request { .. }, Some(view)) => {
                format!("; owners in {}: {}", view.id(), watch.owners(view))
            }
            (Input::Message { message, .. }, Some(view)) if message.view() != view.id() => {
                format!("; sent in {}, taken in {}", message.view(), view.id())
            }
            _ => String::new(),
        };
        self.note_step(host, || format!("{input}{more}"));
    }

    /// Notes the reply to a request for the watched key.
    pub(crate) fn note_reply(&mut self, host: usize, number: u64, response: &Response) {
        if self.watched.as_mut().is_some_and(|watch| watch.asked.remove(&(host, number))) {
            self.note_step(host, || format!("answers r{number}: {response}"));
        }
    }

    /// Notes a host's record of the watched key, if it has changed.
    fn note_record(&mut self, host: usize) {
        let Some(watch) = &mut self.watched else { return };
        let now = self.hosts[host].disk.record(&watch.subject.key).clone();
        watch.records.resize(self.hosts.len(), Stored::Absent);
        if std::mem::replace(&mut watch.records[host], now.clone()) != now {
            self.note_step(host, || format!("  its record is now {now}"));
        }
    }

    /// Takes note if a host holds the watched entry now and did not before, or the other way round.
    pub(crate) fn trace_entry(&mut self, host: usize, cause: impl FnOnce() -> String) {
        self.note_record(host);
        let Some(watch) = &mut self.watched else { return };
        let disk = &self.hosts[host].disk;
        let now = Holds {
            written: watch.is_in(disk.record(&watch.subject.key)),
            durable: watch.is_in(disk.durable(&watch.subject.key)),
        };
        watch.holds.resize(self.hosts.len(), Holds::default());
        let before = std::mem::replace(&mut watch.holds[host], now);
        let what = match (before, now) {
            _ if before == now => return,
            (Holds { written: false, .. }, Holds { written: true, .. }) => "takes it in",
            (Holds { written: true, .. }, Holds { written: false, .. }) => "drops it",
            (Holds { durable: false, .. }, Holds { durable: true, .. }) => "has it on disk",
            (Holds { .. }, Holds { .. }) => "no longer has it on disk",
        };
        let durable = watch.holds.iter().filter(|holds| holds.durable && holds.written).count();
        watch.steps_to_change.clone_from(&watch.steps);
        let cause = with_node_names(&cause());
        watch.events.push(EntryEvent { at_us: self.now_us, host, what, cause, durable });
    }
}

impl Watch {
    /// Whether an input of a shard has to do with the key. Comparing trees has not, until a
    /// difference is found.
    fn follows(&mut self, host: usize, input: &Input) -> bool {
        let RecordKey { partition, key } = &self.subject.key;
        match input {
            Input::Request { number, request } => {
                // A run before may have had a request of this number.
                self.asked.remove(&(host, *number));
                request.key == *key && self.asked.insert((host, *number))
            }
            Input::Message { message, .. } => match (message.key(), message.request()) {
                (Some(named), request) => {
                    self.requests.extend(request.filter(|_| named == key));
                    named == key
                }
                (None, Some(request)) => self.requests.contains(&request),
                (None, None) => {
                    message.partition() == *partition
                        && (message.priority() != Priority::Background || message.names_keys())
                }
            },
            Input::Timeout(Timer::Fallback(id) | Timer::Deadline(id)) => {
                self.requests.contains(id) || self.asked.contains(&(host, id.number))
            }
            Input::Space(space) => *space != FreeSpace::Ample,
            Input::View(_) => true,
            Input::Timeout(_)
            | Input::Synced(_)
            | Input::Reap { .. }
            | Input::Suspect { .. }
            | Input::Abandon { .. } => false,
        }
    }

    /// The key's owners in a view: `n1 n2 n3, then n1 n2 n4`.
    fn owners(&self, view: &View) -> String {
        let RecordKey { partition, key } = &self.subject.key;
        let n = view.bucket(&key.bucket).map_or(0, |bucket| bucket.n);
        let layouts = [Some(view.owners(*partition, n)), view.next_owners(*partition, n)];
        let names =
            |owners: &[NodeId]| owners.iter().map(NodeId::to_string).collect::<Vec<_>>().join(" ");
        layouts.into_iter().flatten().map(names).collect::<Vec<_>>().join(", then ")
    }

    /// Whether a record shows the entry, or a value in which it is named.
    fn is_in(&self, stored: &Stored) -> bool {
        let Stored::Found(record) = stored else { return false };
        let names = |value: &Value| {
            value.bytes.windows(self.text.len()).any(|part| part == self.text.as_bytes())
        };
        let entries = record.object.entries();
        shows(stored, self.subject.entry)
            || entries.iter().any(|(_, entry)| matches!(entry, Entry::Value(value) if names(value)))
    }
}

/// An id in the form of a UUID.
fn hyphenated(id: u128) -> String {
    let hex = format!("{id:032x}");
    [&hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..]].join("-")
}

/// Whether an entry is live in a record.
pub(crate) fn shows(stored: &Stored, id: u128) -> bool {
    let object: &Object = match stored {
        Stored::Found(record) => &record.object,
        Stored::Absent | Stored::Damaged => return false,
    };
    object.entries().iter().any(|(_, entry)| match entry {
        Entry::Value(value) => value.put_id.0 == id,
        Entry::Addition(addition) => addition.add_id.0 == id,
    })
}

impl fmt::Display for EntryEvent {
    /// `3.204 s n2 drops it (2 on disk): n1: Handoff …`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { at_us, host, what, cause, durable } = self;
        let seconds = at_us / 1_000_000;
        let millis = at_us / 1_000 % 1_000;
        write!(f, "{seconds}.{millis:03} s n{} {what} ({durable} on disk): {cause}", host + 1)
    }
}

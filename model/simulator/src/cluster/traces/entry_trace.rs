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

/// The entry to trace.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Subject {
    /// The key of the object that contains the entry.
    pub key: RecordKey,
    /// The entry's `add_id` or `put_id`.
    pub entry: u128,
    /// The time after which no more steps are recorded, in microseconds.
    pub until_us: u64,
}

/// The state of an entry trace.
#[derive(Clone, Debug)]
pub(crate) struct Watch {
    subject: Subject,
    /// The entry's id as a UUID string, as it appears in carts stored as opaque values.
    text: String,
    /// Whether each host stores the entry, by host index.
    holds: Vec<Holds>,
    /// The last traced record of each host.
    records: Vec<Stored>,
    /// Pending client requests for the key, as host and request number.
    asked: BTreeSet<(usize, u64)>,
    requests: BTreeSet<RequestId>,
    pub(crate) events: Vec<EntryEvent>,
    /// Descriptions of the most recent steps that involved the key.
    steps: VecDeque<String>,
    /// A snapshot of `steps` from the last time a host stored, synced or dropped the entry.
    steps_to_change: VecDeque<String>,
}

/// The maximum number of steps that are kept.
const MAX_STEPS: usize = 60;

/// One event in the trace of an entry.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct EntryEvent {
    /// The time, in microseconds.
    pub at_us: u64,
    /// The host's index.
    pub host: usize,
    /// A description of the change, such as "drops it".
    pub what: &'static str,
    /// The input or fault that caused the change.
    pub cause: String,
    /// The number of hosts that durably store the entry after this event.
    pub durable: usize,
}

#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
struct Holds {
    written: bool,
    durable: bool,
}

impl Cluster {
    /// Starts tracing an entry.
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

    /// Returns the most recent inputs and responses that involved the watched key, oldest first.
    pub fn last_steps(&self) -> impl Iterator<Item = &str> {
        self.watched.iter().flat_map(|watch| &watch.steps).map(String::as_str)
    }

    /// Like [`Self::last_steps`], but ends at the last change to the watched entry. This omits the
    /// many later reads that only show that the entry is missing.
    pub fn steps_to_last_change(&self) -> impl Iterator<Item = &str> {
        self.watched.iter().flat_map(|watch| &watch.steps_to_change).map(String::as_str)
    }

    /// Records a step that involves the watched key.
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

    /// Records a shard's input if it involves the watched key.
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
                format!("; sent in {}, received in {}", message.view(), view.id())
            }
            _ => String::new(),
        };
        self.note_step(host, || describe(host, input) + &more);
    }

    /// Records the reply to a request for the watched key.
    pub(crate) fn note_reply(&mut self, host: usize, number: u64, response: &Response) {
        if self.watched.as_mut().is_some_and(|watch| watch.asked.remove(&(host, number))) {
            self.note_step(host, || format!("answers {}: {response}", name(host, number)));
        }
    }

    /// Traces a host's record of the watched key if it has changed.
    fn note_record(&mut self, host: usize) {
        let Some(watch) = &mut self.watched else { return };
        let now = self.hosts[host].disk.record(&watch.subject.key).clone();
        watch.records.resize(self.hosts.len(), Stored::Absent);
        if std::mem::replace(&mut watch.records[host], now.clone()) != now {
            self.note_step(host, || format!("  its record is now {now}"));
        }
    }

    /// Records an event if `host` has stored, synced or dropped the watched entry.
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
            (Holds { written: false, .. }, Holds { written: true, .. }) => "stores it",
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
    /// Whether a shard's input involves the key. Merkle tree exchanges count only once they have
    /// found a difference.
    fn follows(&mut self, host: usize, input: &Input) -> bool {
        let RecordKey { partition, key } = &self.subject.key;
        match input {
            Input::Request { number, request } => {
                // An earlier incarnation may have used the same request number.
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
            Input::Timeout(Timer::Fallback(id) | Timer::Deadline(id) | Timer::OwnerWait(id)) => {
                self.requests.contains(id) || self.asked.contains(&(host, id.number))
            }
            Input::Space(space) => *space != FreeSpace::Ample,
            Input::View(_) => true,
            Input::Timeout(_)
            | Input::Synced(_)
            | Input::Barrier(_)
            | Input::Reap { .. }
            | Input::Suspect { .. }
            | Input::Connection { .. }
            | Input::Latency { .. }
            | Input::Time(_)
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

    /// Whether a record contains the entry, or a value that contains its id.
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

/// Describes an input of a shard on `host`.
pub(crate) fn describe(host: usize, input: &Input) -> String {
    if let Input::Request { number, request } = input {
        return format!("request {} {request}", name(host, *number));
    }
    input.to_string()
}

/// Returns the name by which messages and timers refer to a host's request, such as `r2@n3`.
fn name(host: usize, number: u64) -> String {
    format!("r{number}@n{}", host + 1)
}

/// Formats an id as a UUID.
fn hyphenated(id: u128) -> String {
    let hex = format!("{id:032x}");
    [&hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..]].join("-")
}

/// Whether an entry is live in a record.
pub(crate) fn shows(stored: &Stored, id: u128) -> bool {
    let object: &Object = match stored {
        Stored::Found(record) => &record.object,
        Stored::Absent | Stored::Corrupt => return false,
    };
    object.entries().iter().any(|(_, entry)| match entry {
        Entry::Value(value) => value.put_id.0 == id,
        Entry::Addition(addition) => addition.add_id.0 == id,
    })
}

impl fmt::Display for EntryEvent {
    /// Formats as `3.204 s n2 drops it (2 on disk): n1: Handoff …`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { at_us, host, what, cause, durable } = self;
        let seconds = at_us / 1_000_000;
        let millis = at_us / 1_000 % 1_000;
        write!(f, "{seconds}.{millis:03} s n{} {what} ({durable} on disk): {cause}", host + 1)
    }
}

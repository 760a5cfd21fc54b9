//! Runs a story on the real [`Record`], and checks every answer against the oracle.

use std::{collections::BTreeSet, fmt};

use cartwheel_client::AddId;
use uuid::Uuid;

use super::{
    cluster::Cluster,
    document::{Document, Item, show},
    edit::{copies_a_value, has_type_conflict, is_always_writable},
    history::{Clock, History, Ids, expiry},
    replay::explains,
    sequential::{self, Failure, Request},
    story::{Attempt, Operation, Order, Read, Step, Story, WRITERS, Work},
    witness::Witness,
};
use crate::{
    call::WriteId,
    clock::Now,
    error::{ApiError, Kind},
    items::{Commit, Record, Stored, Write, WriteError, Written},
    tables::{Place, Table},
    value::{Attributes, Value},
};

/// A broken property, in words.
pub(super) type Violation = String;

/// A record, its writers, and what the oracle knows about its items.
pub(super) struct Run<'a> {
    table: &'a Table,
    pub(super) cluster: Cluster,
    /// The events of each commit. An event has the same index in the histories of all items.
    events: Vec<Ids>,
    items: Vec<Tracked>,
    /// The writes so far, and the latest one of each writer.
    orders: Vec<Order>,
    latest: [Option<usize>; WRITERS],
    /// Whether every read sees all commits, so that the sequential implementation applies.
    is_sequential: bool,
    has_retries: bool,
    transcript: Vec<String>,
    pub(super) witnesses: BTreeSet<Witness>,
}

/// An item of the record.
struct Tracked {
    place: Place,
    history: History,
    /// The item according to the sequential implementation.
    sequential: Item,
    /// Whether the latest read, which the oracle has accepted, showed no item.
    is_missing: bool,
}

/// A step in progress.
struct Session<'a> {
    record: Record<'a>,
    clock: Clock,
    is_strict: bool,
    /// The events that the record shows, including those of this step.
    state: Ids,
}

impl<'a> Run<'a> {
    pub(super) fn new(table: &'a Table, is_sequential: bool) -> Self {
        let has_sort_key = table.sort.is_some();
        let track = |sort: &str| {
            let key = table.keys().map(|key| (key.name.clone(), Value::S(sort.to_owned())));
            let mut key: Attributes = key.collect();
            key.insert(table.partition.name.clone(), Value::S("key".to_owned()));
            let place = table.place(&key).expect("the key matches the schema");
            Tracked {
                place,
                history: History::new(has_sort_key),
                sequential: None,
                is_missing: true,
            }
        };
        let sorts = if has_sort_key { &["first", "second"][..] } else { &["first"] };
        Self {
            table,
            cluster: Cluster::new(has_sort_key),
            events: Vec::new(),
            items: sorts.iter().map(|sort| track(sort)).collect(),
            orders: Vec::new(),
            latest: [None; WRITERS],
            is_sequential,
            has_retries: false,
            transcript: Vec::new(),
            witnesses: BTreeSet::new(),
        }
    }

    /// Runs the steps of a story up to the first violation.
    pub(super) fn play(&mut self, story: &Story) -> Result<(), Violation> {
        story.steps.iter().try_for_each(|step| self.step(step))
    }

    fn step(&mut self, step: &Step) -> Result<(), Violation> {
        let Step { writer, clock, .. } = *step;
        let commits = self.cluster.choose(step.read);
        let is_strict = matches!(step.read, Read::Strict(_));
        self.transcript.push(format!(
            "writer {writer}, at second {} of {}, reads commits {commits:?} {}",
            clock.second,
            if clock.is_cluster_time { "the cluster's time" } else { "its own clock" },
            if is_strict { "strictly" } else { "sloppily" },
        ));
        let stored = self.cluster.merge(&commits);
        if matches!(&stored, Stored::Register(siblings) if siblings.len() >= 3) {
            self.witnesses.insert(Witness::ThreeSiblings);
        }
        let record = Record::decode(self.table, stored, is_strict, now(clock)).map_err(corrupt)?;
        let record = record.with_wire_version(2);
        let read: Ids = commits.iter().flat_map(|id| &self.events[*id]).copied().collect();
        let mut session = Session { record, clock, is_strict, state: read.clone() };
        self.check_items(&session)?;

        let mut is_first_attempt = true;
        match &step.work {
            Work::Writes(attempts) => {
                for attempt in attempts {
                    match attempt {
                        Attempt::First(order) => {
                            self.latest[writer] = Some(self.orders.len());
                            self.orders.push(order.clone());
                        }
                        Attempt::Retry => is_first_attempt = false,
                    }
                    if let Some(write) = self.latest[writer] {
                        self.write(&mut session, write)?;
                        self.check_items(&session)?;
                    }
                }
            }
            Work::Sweep => {
                let expired = session.record.sweep().map_err(corrupt)?;
                self.transcript.push(format!("  sweeps, and counts {expired} expired items"));
                self.witnesses.extend((expired > 0).then_some(Witness::SweptItem));
            }
        }

        self.has_retries |= !is_first_attempt;
        let mut commit = session.record.into_commit();
        if step.is_below_floor && is_first_attempt {
            self.move_above_floor(&mut commit)?;
        }
        let mut events = &session.state - &read;
        let is_sweep = matches!(step.work, Work::Sweep);
        if !matches!(commit, Commit::Nothing) {
            self.witnesses.extend(is_sweep.then_some(Witness::SweepCommitted));
            events.insert(self.items[0].history.events.len());
            for Tracked { history, is_missing, .. } in &mut self.items {
                if is_sweep {
                    history.sweep(&session.state, clock, *is_missing);
                } else {
                    history.read(&session.state, clock);
                }
                if self.has_retries || history.has_gaps(&read) {
                    history.allow_resending();
                }
            }
        } else if events.is_empty() {
            return Ok(());
        }
        self.transcript.push(format!(
            "  commit {}{}: {}",
            self.events.len(),
            if step.is_acknowledged { "" } else { ", not acknowledged" },
            describe(&commit),
        ));
        self.events.push(events);
        self.cluster.commit(commit, &commits, step.is_acknowledged);
        Ok(())
    }

    /// Checks that the session's record shows what the rules allow.
    fn check_items(&mut self, session: &Session) -> Result<(), Violation> {
        let mut all = Vec::new();
        for (index, tracked) in self.items.iter_mut().enumerate() {
            let attributes = session.record.item(tracked.place.sort.as_ref()).map_err(corrupt)?;
            let item = without_key(&tracked.place, attributes.as_ref())?;
            all.extend(attributes);
            tracked.is_missing = item.is_none();
            if index == 0 || !tracked.history.edits.is_empty() || item.is_some() {
                self.transcript.push(format!("  item {index} is {}", show(&item)));
            }
            if self.is_sequential {
                tracked.sequential.take_if(|item| has_expired(item, session.clock));
                expect("the sequential result", &tracked.sequential, &item)?;
                continue;
            }
            let view = tracked.history.view(&session.state);
            if !explains(&tracked.history, &view, session.clock, &item) {
                let edits = tracked.history.describe(&view);
                return Err(format!(
                    "no permitted replay of these edits gives that item:\n{edits}"
                ));
            }
            tracked.history.check_parents(&view, &item)?;
            tracked.history.check_assignments(&session.state, &item)?;
            self.witnesses.extend(Witness::in_view(&tracked.history, &view, session.clock, &item));
        }
        let listed = session.record.items().map_err(corrupt)?;
        if listed != all {
            return Err(format!("the list of items differs: {listed:?}"));
        }
        Ok(())
    }

    /// Makes one attempt of a write, and checks its answer.
    fn write(&mut self, session: &mut Session, write: usize) -> Result<(), Violation> {
        let order = &self.orders[write];
        let index = usize::from(order.is_for_second_item) % self.items.len();
        let Tracked { place, history, .. } = &self.items[index];
        let (request, real, text) = requests(order, write, place);
        self.transcript.push(format!("  w{write} on item {index}: {text}"));

        // `check_items` has accepted this item, so the write is judged relative to it.
        let old = session.record.item(place.sort.as_ref()).map_err(corrupt)?;
        let old = without_key(place, old.as_ref())?;
        let expected = sequential::apply(&old, &request);
        let id = WriteId(Uuid::from_u128(ID_FACTOR.wrapping_mul(write as u128 + 1)));
        let answer = session.record.write(place, &real, id);
        let may_know = history.may_know(&session.state, write);
        let must_know = history.must_know(&session.state, write);
        let written = match answer {
            Err(_) if must_know => return Err("a retry that reads its own id fails".to_owned()),
            Err(WriteError::NeedsOwners) => {
                self.transcript.push("    needs the owners".to_owned());
                self.witnesses.insert(Witness::NeededOwners);
                if session.is_strict || is_always_writable(&request) {
                    return Err("this write must not need another read (rule G2)".to_owned());
                }
                return Ok(());
            }
            Ok(_) if copies_a_value(&request) && !session.is_strict && !may_know => {
                return Err("this answer must come from a strict read (rule G2)".to_owned());
            }
            Err(WriteError::Refused(error)) => {
                self.transcript.push(format!("    is refused: {error}"));
                let mut failures = expected.as_ref().err().into_iter().flatten();
                let failure = failures.find(|failure| error.message.contains(failure.message()));
                let Some(failure) = failure.filter(|_| error.kind == Kind::Validation) else {
                    return Err(format!("DynamoDB answers {:?}", expected.as_ref().map(show)));
                };
                let is_final = *failure == Failure::WrongType && has_type_conflict(&request, &old);
                if !session.is_strict && !is_final {
                    return Err("this error must come from a strict read (rule G2)".to_owned());
                }
                self.witnesses.insert(Witness::Refused(*failure));
                return Ok(());
            }
            Ok(written) => written,
        };

        let Written { old: returned, new } = &written;
        let item = |of: &Attributes| without_key(place, Some(of).filter(|of| !of.is_empty()));
        expect("the returned old item", &old, &item(returned)?)?;
        let new = item(new)?;
        match &expected {
            _ if must_know => expect("the item after a known retry", &old, &new)?,
            _ if may_know && new == old => {}
            Ok(expected) => expect("the returned new item", expected, &new)?,
            Err(failures) => return Err(format!("DynamoDB refuses this write: {failures:?}")),
        }
        self.witnesses.extend(must_know.then_some(Witness::KnownRetry));

        let event = history.events.len();
        let request = expected.is_ok().then_some(&request);
        for (other, Tracked { history, .. }) in self.items.iter_mut().enumerate() {
            if other == index {
                history.write(&session.state, session.clock, write, request, &old);
            } else {
                history.read(&session.state, session.clock);
            }
        }
        session.state.insert(event);
        if let Ok(expected) = expected {
            self.items[index].sequential = expected;
        }
        Ok(())
    }

    /// Lets the cart refuse a commit's additions for their age (rule T1).
    fn move_above_floor(&mut self, commit: &mut Commit) -> Result<(), Violation> {
        let ids = |commit: &Commit| match commit {
            Commit::Change { add, .. } => add.iter().map(|addition| addition.add_id).collect(),
            Commit::Nothing | Commit::Put(_) | Commit::PutSibling(_) | Commit::Delete => {
                Vec::<AddId>::new()
            }
        };
        let Some(floor) = ids(commit).into_iter().max() else { return Ok(()) };
        self.transcript.push("  the cart refuses the commit's ids as too old".to_owned());
        self.witnesses.insert(Witness::MovedAboveFloor);
        if commit.move_above(floor) && ids(commit).iter().all(|id| *id > floor) {
            return Ok(());
        }
        Err("the commit has not moved above the floor".to_owned())
    }
}

/// An odd number that spreads write numbers over all bits of their ids.
const ID_FACTOR: u128 = 0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835;

/// Returns an order as the oracle's request, as the real write, and as text.
fn requests(order: &Order, write: usize, place: &Place) -> (Request, Write, String) {
    match &order.operation {
        Operation::Update(actions) => {
            let (changes, text) = order.update(write, actions);
            (Request::Update(changes.clone()), Write::Update(changes), text)
        }
        Operation::Put { is_filled, expires } => {
            let mut attributes = order.attributes(write, *is_filled, *expires);
            let item = Document::map_of(&attributes);
            let text = format!("PutItem {item}");
            attributes.extend(place.key.clone());
            (Request::Put(item), Write::Put(attributes), text)
        }
        Operation::Delete => (Request::Delete, Write::Delete, "DeleteItem".to_owned()),
    }
}

/// Converts a reading of the model's clock.
pub(super) fn now(clock: Clock) -> Now {
    Now { micros: clock.second * 1_000_000, is_cluster_time: clock.is_cluster_time }
}

fn has_expired(item: &Document, clock: Clock) -> bool {
    expiry(item).is_some_and(|second| clock.has_passed(second))
}

/// Checks that an item has its key, and converts its other attributes.
fn without_key(place: &Place, attributes: Option<&Attributes>) -> Result<Item, Violation> {
    let Some(mut attributes) = attributes.cloned() else { return Ok(None) };
    for (name, value) in &place.key {
        if attributes.remove(name).as_ref() != Some(value) {
            return Err(format!("the key attribute {name} is missing or wrong"));
        }
    }
    Ok(Some(Document::map_of(&attributes)))
}

fn corrupt(error: ApiError) -> Violation {
    format!("the record cannot be decoded: {error}")
}

fn expect(what: &str, expected: &Item, actual: &Item) -> Result<(), Violation> {
    if expected == actual {
        return Ok(());
    }
    Err(format!("{what} must be {}, but is {}", show(expected), show(actual)))
}

fn describe(commit: &Commit) -> String {
    match commit {
        Commit::Nothing => "nothing".to_owned(),
        Commit::Put(_) => "put".to_owned(),
        Commit::PutSibling(_) => "put without a context".to_owned(),
        Commit::Delete => "delete".to_owned(),
        Commit::Change { cancel, add } => {
            format!("cancels {} entries and adds {}", cancel.len(), add.len())
        }
    }
}

impl fmt::Display for Run<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let with = if self.table.sort.is_some() { "with" } else { "without" };
        writeln!(f, "In a table {with} a sort key:")?;
        self.transcript.iter().try_for_each(|line| writeln!(f, "{line}"))
    }
}

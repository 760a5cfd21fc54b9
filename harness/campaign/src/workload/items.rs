//! The `items` workload: requests of the DynamoDB API on shared items, tables and access keys.
//!
//! Clients contend for a few items of two tables, one with a sort key and one without. As with
//! carts, an item is replaced after a fixed number of additions. Meanwhile *scripts* take other
//! tables through deletion and re-creation, and access keys through revocation. Each step of a
//! script goes to a random node, which must honour the steps before it.
//!
//! Some overwrites of the setup are attempted again during the run, as by a node that was paused.

use std::{
    collections::{BTreeSet, VecDeque},
    ops::Range,
    time::Duration,
};

use cartwheel_checker::items::{Form, NO_TABLE, Read, Request, Write};
use futures::future::LocalBoxFuture;

use crate::{
    cluster::{AtomicAction, CallError, CallResponse},
    fault::NodeNumber,
    rng::Rng,
    workload::{CallOptions, Mix},
};

/// The tables of the shared items. The second one has a sort key.
pub const SHARED_TABLES: [&str; 2] = ["Items", "SortedItems"];
/// The maximum number of elements of an item: a DynamoDB number holds 63 digits in base 4.
pub const MAX_ELEMENTS: u32 = 63;

/// The number of items of each shared table that are settled before the first fault.
const INITIAL_ITEMS: u64 = 24;
/// The further settled items, each of which gets one late attempt.
const REPEATED_ITEMS: Range<u64> = INITIAL_ITEMS..INITIAL_ITEMS + 8;
/// The time between two late attempts in a table.
const LATE_ATTEMPT_EVERY: Duration = Duration::from_secs(1);
/// The initial items whose first expiry is renewed during the run.
const RENEWED_ITEMS: [u64; 2] = [17, 21];
/// Their first time to live, and the time of the renewal. Both leave room for the clock error.
const FIRST_TTL: Duration = Duration::from_secs(30);
const RENEW_AFTER: Duration = Duration::from_secs(11);
/// The fraction of requests that pick from all items instead of only the active ones.
const OLD_ITEM: f64 = 0.15;
/// The fraction of reads that are scans.
const SCANS: f64 = 0.02;
/// The fraction of writes that overwrite an item or set its expiry, if its role allows that.
const REMOVALS: f64 = 0.15;
/// The fraction of writes whose first response is dropped.
const LOST_RESPONSES: f64 = 0.25;
/// The fraction of requests that advance a script, while one is ready.
const SCRIPT_STEPS: f64 = 0.3;
/// The time between the starts of two scripts.
const SCRIPT_EVERY: Duration = Duration::from_secs(1);
/// The maximum number of scripts that wait for their next step.
const MAX_SCRIPTS: usize = 6;
/// The pause before a step of a script is repeated.
const REPEAT_AFTER: Duration = Duration::from_millis(500);
/// The number of repeated steps after which a script is abandoned.
const MAX_REPEATS: u32 = 30;
/// The number of requests with which a script probes each state of its table or key.
const PROBES: usize = 4;
/// A time to live that outlasts a campaign, but is shorter than the skew of the `clock` nemesis.
const LONG_TTL: Duration = Duration::from_secs(12 * 3_600);

/// The DynamoDB API of a cluster.
pub trait ItemApi {
    /// Executes a request, with retries as the options allow.
    fn execute<'a>(&'a self, request: &'a Request, options: Routing) -> LocalBoxFuture<'a, Reply>;

    /// Executes an operation of the `cas-table` workload on an item of an atomic table.
    fn execute_atomic(
        &self,
        key: i64,
        action: AtomicAction,
        options: CallOptions,
    ) -> LocalBoxFuture<'_, Result<CallResponse, CallError>>;
}

/// How a request is sent.
#[derive(Clone, Copy, Debug)]
pub struct Routing {
    /// The node to try first.
    pub node: NodeNumber,
    /// Whether there is only one attempt. Otherwise retries go to other nodes.
    pub only: bool,
    /// Whether a read is a `ConsistentRead`.
    pub strict: bool,
    /// Whether the first response is delivered or dropped.
    pub delivery: Delivery,
    /// The timeout of all attempts together; for a scan, that of each page.
    pub timeout: Duration,
}

/// The simulated delivery of the first response to a request.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Delivery {
    /// The client receives the response.
    Received,
    /// The response is dropped, and the client then retries.
    Dropped,
    /// The response is dropped, and the client retries while the first attempt is still running.
    Overtaken,
}

/// The outcome of a request.
#[derive(Debug)]
pub struct Reply {
    /// The node of the last attempt.
    pub node: NodeNumber,
    /// The request with its result. An error's message begins with DynamoDB's exception, if any.
    pub result: Result<Request, CallError>,
}

/// Generates the requests of all clients.
#[derive(Debug)]
pub(crate) struct ItemGenerator {
    rng: Rng,
    mix: Mix,
    /// The number of elements after which an item is replaced.
    item_size: u32,
    /// For each shared table, the number of elements that each of its items has been given.
    elements: [Vec<u32>; 2],
    /// The items in use: the index of the table, and the item's number.
    in_use: Vec<(usize, u64)>,
    /// The late attempts and renewals with their times, once the run has begun.
    planned: Option<VecDeque<(Duration, Request)>>,
    scripts: VecDeque<Script>,
    script_count: u64,
    next_script_at: Duration,
    /// The tables created by scripts that are known to exist.
    script_tables: BTreeSet<String>,
}

/// The remaining requests on one table or access key. They are issued one at a time.
#[derive(Debug)]
pub(crate) struct Script {
    steps: VecDeque<Request>,
    ready_at: Duration,
    repeats: u32,
}

/// Whether a shared item is overwritten or expires, besides receiving additions.
#[derive(Clone, Copy, Eq, PartialEq)]
enum Role {
    Kept,
    Overwritten,
    ExpiresSoon,
    ExpiresLate,
}

impl ItemGenerator {
    /// A generator that keeps `in_use` items in use at a time, each for `item_size` elements.
    pub(crate) fn new(rng: Rng, mix: Mix, in_use: usize, item_size: u64) -> Self {
        let mut elements = vec![1; INITIAL_ITEMS as usize];
        elements.extend(REPEATED_ITEMS.map(|_| 3));
        let mut generator = Self {
            rng,
            mix,
            item_size: item_size.min(MAX_ELEMENTS.into()) as u32,
            elements: [elements.clone(), elements],
            planned: None,
            in_use: Vec::new(),
            scripts: VecDeque::new(),
            script_count: 0,
            next_script_at: Duration::ZERO,
            script_tables: BTreeSet::new(),
        };
        generator.in_use = (0..in_use.max(1)).map(|place| generator.new_item(place % 2)).collect();
        generator
    }

    /// The requests that create the shared tables and their first items.
    pub(crate) fn setup(now: Duration) -> Vec<Request> {
        let mut requests = Vec::new();
        for (table, sorted) in SHARED_TABLES.into_iter().zip([false, true]) {
            requests.push(Request::CreateTable { table: table.to_owned(), sorted });
            requests.push(Request::EnableTtl { table: table.to_owned() });
            for item in 0..INITIAL_ITEMS {
                requests.push(Request::Write(Write::new(table, item, Form::AddToSet, Some(0))));
                if Role::of(item) == Role::ExpiresLate {
                    let ttl = if RENEWED_ITEMS.contains(&item) { FIRST_TTL } else { LONG_TTL };
                    requests.push(expire(table, item, now + ttl));
                }
            }
            for item in REPEATED_ITEMS {
                requests.push(repeated_overwrite(table, item));
                requests.push(Request::Write(Write::new(table, item, Form::PutItem, Some(1))));
                requests.push(Request::Write(Write::new(table, item, Form::AddToNumber, Some(2))));
            }
        }
        requests
    }

    /// Generates the next request. If it belongs to a script, the caller must pass the script back
    /// to [`ItemGenerator::advance`].
    pub(crate) fn next(&mut self, now: Duration) -> (Request, Option<Script>) {
        let planned = self.planned.get_or_insert_with(|| plan(now));
        if planned.front().is_some_and(|(at, _)| *at <= now)
            && let Some((_, request)) = planned.pop_front()
        {
            return (request, None);
        }
        if let Some(mut script) = self.maybe_script(now)
            && let Some(step) = script.steps.pop_front()
        {
            return (step, Some(script));
        }
        let place = self.rng.below(self.in_use.len() as u64) as usize;
        let (table, mut item) = self.in_use[place];
        if self.elements[table][item as usize] >= self.item_size {
            self.in_use[place] = self.new_item(table);
            item = self.in_use[place].1;
        }
        if self.rng.chance(OLD_ITEM) {
            item = self.rng.below(self.elements[table].len() as u64);
        }
        let has_room = self.elements[table][item as usize] < MAX_ELEMENTS;
        if has_room && self.rng.chance(self.mix.adds) {
            return (self.write(table, item, now), None);
        }
        let item = Some(item).filter(|_| !self.rng.chance(SCANS));
        let table = SHARED_TABLES[table].to_owned();
        (Request::Read(Read { table, item, found: Vec::new() }), None)
    }

    /// Chooses a request's routing, given the client's preferred node and whether it is pinned to
    /// that node. Returns `None` if there are no members.
    pub(crate) fn route(
        &mut self,
        request: &Request,
        members: &[NodeNumber],
        (own, only): (Option<NodeNumber>, bool),
        timeout: Duration,
    ) -> Option<Routing> {
        let node = own.or(self.rng.pick(members).copied())?;
        let is_read = matches!(request, Request::Read(_));
        let delivery = match (!is_read && !only, self.rng.unit() / LOST_RESPONSES) {
            (true, ..0.5) => Delivery::Dropped,
            (true, ..1.0) => Delivery::Overtaken,
            _ => Delivery::Received,
        };
        let strict = is_read && self.rng.chance(self.mix.strict);
        Some(Routing { node, only, strict, delivery, timeout })
    }

    /// Handles the outcome of a script's step, and continues, repeats or abandons the script.
    pub(crate) fn advance(
        &mut self,
        mut script: Script,
        step: Request,
        error: Option<&CallError>,
        now: Duration,
    ) {
        let is_unknown = error.is_some_and(|error| !error.definite);
        let is_done = match &step {
            Request::CreateTable { table, .. } => {
                self.script_tables.extend(error.is_none().then(|| table.clone()));
                // A request that may still take effect leaves nothing to check on this table.
                if is_unknown {
                    return;
                }
                error.is_none()
            }
            Request::DeleteTable { table } => {
                if error.is_none() || is_unknown {
                    self.script_tables.remove(table);
                }
                if is_unknown {
                    return;
                }
                error.is_none()
            }
            Request::DescribeTable { .. } => {
                error.is_some_and(|error| error.message.starts_with(NO_TABLE))
            }
            Request::CreateKey { .. } if error.is_some() => return,
            Request::RevokeKey { .. } => error.is_none(),
            Request::Write(_)
            | Request::Read(_)
            | Request::EnableTtl { .. }
            | Request::CreateKey { .. }
            | Request::UseKey { .. } => true,
        };
        if !is_done {
            script.steps.push_front(step);
            script.ready_at = now + REPEAT_AFTER;
            script.repeats += 1;
        }
        if !script.steps.is_empty() && script.repeats < MAX_REPEATS {
            self.scripts.push_back(script);
        }
    }

    /// Returns the tables created by scripts that are known to exist.
    pub(crate) fn script_tables(&self) -> Vec<String> {
        self.script_tables.iter().cloned().collect()
    }

    fn new_item(&mut self, table: usize) -> (usize, u64) {
        self.elements[table].push(0);
        (table, self.elements[table].len() as u64 - 1)
    }

    fn write(&mut self, table: usize, item: u64, now: Duration) -> Request {
        let name = SHARED_TABLES[table];
        let forms = match (Role::of(item), self.rng.chance(REMOVALS)) {
            (Role::ExpiresLate, true) => return expire(name, item, now + LONG_TTL),
            (Role::ExpiresSoon, true) => {
                return expire(name, item, now + Duration::from_millis(self.rng.below(3_000)));
            }
            (Role::Overwritten, true) => &Form::OVERWRITES[..],
            (Role::Kept, true) | (_, false) => &Form::ADDITIONS[..],
        };
        let form = forms[self.rng.below(forms.len() as u64) as usize];
        let count = &mut self.elements[table][item as usize];
        let element = if matches!(form, Form::CreateMap | Form::RemoveMap | Form::DeleteItem) {
            None
        } else if form == Form::DeleteFromSet {
            Some(self.rng.below(u64::from(*count).max(1)) as u32)
        } else {
            *count += 1;
            Some(*count - 1)
        };
        Request::Write(Write::new(name, item, form, element))
    }

    /// Starts a script if one is due, and sometimes takes one that is ready for its next step.
    fn maybe_script(&mut self, now: Duration) -> Option<Script> {
        if now >= self.next_script_at && self.scripts.len() < MAX_SCRIPTS {
            self.next_script_at = now + SCRIPT_EVERY;
            let number = self.script_count / 2;
            let is_table = self.script_count.is_multiple_of(2);
            let steps = if is_table { table_script(number) } else { key_script(number) };
            self.script_count += 1;
            self.scripts.push_back(Script { steps, ready_at: now, repeats: 0 });
        }
        let ready = self.scripts.iter().position(|script| script.ready_at <= now)?;
        if self.rng.chance(SCRIPT_STEPS) { self.scripts.remove(ready) } else { None }
    }
}

impl Role {
    /// Returns an item's role. Half of the items keep all additions, so any missing one is a loss.
    fn of(item: u64) -> Self {
        match item % 8 {
            1 | 5 => Self::ExpiresLate,
            2 | 4 | 7 => Self::Overwritten,
            3 => Self::ExpiresSoon,
            _ => Self::Kept,
        }
    }
}

/// Returns the late attempts and renewals of a run that begins at `start`, in the order of time.
fn plan(start: Duration) -> VecDeque<(Duration, Request)> {
    let mut planned = VecDeque::new();
    for (turn, item) in (0..).zip(REPEATED_ITEMS) {
        let at = start + LATE_ATTEMPT_EVERY * turn;
        planned.extend(SHARED_TABLES.map(|table| (at, repeated_overwrite(table, item))));
    }
    for item in RENEWED_ITEMS {
        let at = start + RENEW_AFTER;
        planned.extend(SHARED_TABLES.map(|table| (at, expire(table, item, at + LONG_TTL))));
    }
    planned
}

/// Returns an attempt of the first write of one of the [`REPEATED_ITEMS`].
fn repeated_overwrite(table: &str, item: u64) -> Request {
    let write = if item.is_multiple_of(2) {
        Write::new(table, item, Form::DeleteItem, None)
    } else {
        Write::new(table, item, Form::PutItem, Some(0))
    };
    Request::Write(Write { id: Some(item), ..write })
}

fn expire(table: &str, item: u64, at: Duration) -> Request {
    let expires_ms = Some(at.as_millis() as i64);
    Request::Write(Write { expires_ms, ..Write::new(table, item, Form::Expire, None) })
}

/// Creates, deletes and re-creates a table, with writes in each state. Half of these scripts
/// re-create it at once; the others first wait until it is gone and try to write to it.
fn table_script(number: u64) -> VecDeque<Request> {
    let table = format!("Scratch{number}");
    let create = Request::CreateTable { table: table.clone(), sorted: number % 4 >= 2 };
    let mut writes =
        (0..).map(|item| Request::Write(Write::new(&table, item, Form::PutItem, Some(0))));
    let mut steps = VecDeque::from([create.clone()]);
    steps.extend(writes.by_ref().take(PROBES));
    steps.push_back(Request::DeleteTable { table: table.clone() });
    if number % 2 == 1 {
        steps.push_back(Request::DescribeTable { table: table.clone() });
        steps.extend(writes.by_ref().take(PROBES));
    }
    steps.push_back(create);
    steps.extend(writes.take(PROBES));
    steps
}

/// Creates and revokes an access key, and uses it in each state.
fn key_script(number: u64) -> VecDeque<Request> {
    let key = format!("key-{number}");
    let uses = std::iter::repeat_n(Request::UseKey { key: key.clone() }, PROBES);
    let mut steps = VecDeque::from([Request::CreateKey { key: key.clone() }]);
    steps.extend(uses.clone());
    steps.push_back(Request::RevokeKey { key });
    steps.extend(uses);
    steps
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn generates_every_kind_of_request_and_never_reuses_an_element() {
        let mut generator = ItemGenerator::new(Rng::new(1), Mix::default(), 4, 40);
        let mut requests = ItemGenerator::setup(Duration::ZERO);
        let no_table = CallError::new(true, NO_TABLE);
        for step in 0..5_000 {
            let now = Duration::from_millis(step * 10);
            let (request, script) = generator.next(now);
            if let Some(script) = script {
                let error = matches!(request, Request::DescribeTable { .. }).then_some(&no_table);
                generator.advance(script, request.clone(), error, now);
            }
            requests.push(request);
        }
        let kinds: BTreeSet<_> = requests.iter().map(Request::kind).collect();
        let known = cartwheel_checker::items::check(&[]).ops.into_keys().collect();
        assert_eq!(kinds, known);
        let mut elements = BTreeSet::new();
        for request in &requests {
            if let (Request::Write(write), Some(element)) = (request, request.added()) {
                assert!(element < MAX_ELEMENTS, "{request}");
                let is_new = elements.insert((&write.table, write.item, element));
                let is_late_attempt = write.id.is_some() && !is_new;
                assert!(is_new || is_late_attempt, "{request}");
            }
        }
        assert!(generator.script_tables().len() > 20);
    }
}

//! The queues, over a store in memory that counts, delays and fails requests.
//!
//! The tests run on one thread, so a queue's task starts only when the test first waits.

mod atomic;

use std::{
    collections::{BTreeMap, VecDeque},
    sync::{Arc, Mutex, MutexGuard},
};

use cartwheel_client::{AddId, Addition, Ambiguity, AtomicError, Context, Error, Refusal, Update};
use futures::future::join_all;
use serde_json::{Value as Json, json};
use tokio::sync::{Notify, RwLock};
use uuid::Uuid;

use super::{
    Cluster, ItemWrite, Queues,
    batches::MAX_WAITING,
    queue::{MAX_RESULT_BYTES, empty},
    sweep_record,
};
use crate::{
    batch::unprocessed,
    call::WriteId,
    clock::Now,
    error::{ApiError, Kind, Result},
    expression::{Scope, update},
    items::{Commit, Record, Returns, Stored, Write, Written},
    tables::Table,
    value::Attributes,
};

const NOW: Now = Now { micros: 1_800_000_000_000_000, is_cluster_time: true };
const UNAVAILABLE: Error = Error::Unavailable { have: 1, need: 2 };

/// One table in memory, and a gateway's queues in front of it.
#[derive(Clone)]
struct Fixture {
    table: Arc<Table>,
    queues: Arc<Queues>,
    state: Arc<Mutex<State>>,
    /// Signalled when a read has seen the record.
    has_read: Arc<Notify>,
    /// While a test holds one of these, the answers of sloppy or strict reads are delayed.
    sloppy_answers: Arc<RwLock<()>>,
    strict_answers: Arc<RwLock<()>>,
}

#[derive(Default)]
struct State {
    records: BTreeMap<Vec<u8>, Contents>,
    reads: usize,
    commits: usize,
    /// Sloppy reads are answered by fallbacks, which hold nothing.
    are_owners_silent: bool,
    /// The time to live has been disabled, which the gateway has not learned.
    is_expiry_disabled: bool,
    read_errors: VecDeque<Error>,
    commit_errors: VecDeque<Error>,
    atomic: atomic::Registers,
}

/// A register whose puts never replace anything, or a cart.
#[derive(Clone, Default)]
struct Contents {
    siblings: Vec<Vec<u8>>,
    additions: Vec<Addition>,
    cancelled: Vec<AddId>,
}

impl Cluster for Fixture {
    async fn read_record(
        &self,
        table: &Table,
        key: &[u8],
        is_strict: bool,
    ) -> std::result::Result<(Stored, Option<Context>), Error> {
        let answer = {
            let mut state = self.state();
            state.reads += 1;
            match state.read_errors.pop_front() {
                Some(error) => Err(error),
                None if state.are_owners_silent && !is_strict => Ok((empty(table), None)),
                None => Ok((state.stored(table, key), None)),
            }
        };
        self.has_read.notify_one();
        drop(if is_strict { &self.strict_answers } else { &self.sloppy_answers }.read().await);
        answer
    }

    async fn commit(
        &self,
        _: &Table,
        key: &[u8],
        _: Option<Context>,
        commit: Commit,
    ) -> std::result::Result<(), Error> {
        if matches!(commit, Commit::Nothing) {
            return Ok(());
        }
        let mut state = self.state();
        state.commits += 1;
        if let Some(error) = state.commit_errors.pop_front() {
            return Err(error);
        }
        let contents = state.records.entry(key.to_vec()).or_default();
        match commit {
            Commit::Nothing | Commit::Delete => {}
            Commit::Put(value) | Commit::PutSibling(value) => contents.siblings.push(value),
            Commit::Change { cancel, add } => {
                contents.cancelled.extend(cancel);
                contents.cancelled.sort_unstable();
                contents.additions.extend(add);
                contents.additions.retain(|added| !contents.cancelled.contains(&added.add_id));
            }
        }
        Ok(())
    }

    async fn current_table(&self, table: &Table) -> std::result::Result<Table, Error> {
        Ok(if self.state().is_expiry_disabled { table.without_expiry() } else { table.clone() })
    }

    async fn get_atomic(
        &self,
        _: &Table,
        key: &[u8],
    ) -> std::result::Result<Option<Vec<u8>>, AtomicError> {
        let value = self.state().atomic.get(key);
        self.has_read.notify_one();
        drop(self.strict_answers.read().await);
        Ok(value)
    }

    async fn update_atomic(
        &self,
        _: &Table,
        key: &[u8],
        change: impl FnMut(Option<&[u8]>) -> Update + Send,
    ) -> std::result::Result<Option<Vec<u8>>, AtomicError> {
        self.state().atomic.update(key, change)
    }
}

impl State {
    fn stored(&self, table: &Table, key: &[u8]) -> Stored {
        let Contents { siblings, additions, cancelled } =
            self.records.get(key).cloned().unwrap_or_default();
        match table.sort {
            Some(_) => Stored::Cart { additions, cancelled },
            None => Stored::Register(siblings),
        }
    }
}

impl Fixture {
    /// An available table whose items expire at the attribute `expires`.
    fn new(has_sort_key: bool) -> Self {
        let mut table = json!(Table::example("Products"));
        table["expires"] = "expires".into();
        let mut table: Table = serde_json::from_value(table).expect("a table");
        let line = json!({ "key": "line", "key_type": "N" });
        table.sort = has_sort_key.then(|| serde_json::from_value(line).expect("a key attribute"));
        Self {
            table: Arc::new(table),
            queues: Arc::default(),
            state: Arc::default(),
            has_read: Arc::default(),
            sloppy_answers: Arc::default(),
            strict_answers: Arc::default(),
        }
    }

    /// A table of each kind.
    fn both() -> [Self; 2] {
        [false, true].map(Self::new)
    }

    /// Another gateway of the same store, whose sloppy reads are not delayed.
    fn other_gateway(&self) -> Self {
        Self { queues: Arc::default(), sloppy_answers: Arc::default(), ..self.clone() }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no holder panicked")
    }

    /// Returns the numbers of reads and commits since the last call.
    fn take_requests(&self) -> (usize, usize) {
        let mut state = self.state();
        (std::mem::take(&mut state.reads), std::mem::take(&mut state.commits))
    }

    fn key(&self, partition: &str, sort: usize) -> Attributes {
        let mut key = json!({ "id": { "S": partition } });
        if self.table.sort.is_some() {
            key["line"] = json!({ "N": sort.to_string() });
        }
        attributes(key)
    }

    fn write_at(&self, key: &Attributes, write: Write) -> Arc<ItemWrite> {
        let place = self.table.place(key).expect("a valid key");
        let id = WriteId(Uuid::new_v4());
        let table = self.table.clone();
        Arc::new(ItemWrite {
            table,
            place,
            write,
            condition: None,
            returns: Returns::default(),
            id,
            now: NOW,
            wire_version: 2,
        })
    }

    fn put_at(&self, key: &Attributes, other: Json) -> Arc<ItemWrite> {
        self.write_at(key, Write::Put(key.clone().into_iter().chain(attributes(other)).collect()))
    }

    /// An update of the hot item, in which `:one` is the number 1.
    fn update(&self, expression: &str) -> Arc<ItemWrite> {
        let mut scope = Scope::new(BTreeMap::new(), attributes(json!({ ":one": { "N": "1" } })));
        let changes = update(expression, &mut scope).expect("a valid expression");
        self.write_at(&self.key("hot", 0), Write::Update(changes))
    }

    fn increments(&self, count: usize) -> Vec<Arc<ItemWrite>> {
        (0..count).map(|_| self.update("ADD n :one")).collect()
    }

    async fn run(&self, writes: &[Arc<ItemWrite>]) -> Vec<Result<Written>> {
        join_all(self.queues.submit(self, writes)).await
    }

    /// Runs writes, and returns the kind of each one's error.
    async fn errors(&self, writes: &[Arc<ItemWrite>]) -> Vec<Option<Kind>> {
        self.run(writes).await.into_iter().map(|result| Some(result.err()?.kind)).collect()
    }

    /// The stored items of the hot partition key.
    fn items(&self) -> Json {
        let place = self.table.place(&self.key("hot", 0)).expect("a valid key");
        let stored = self.state().stored(&self.table, &place.record);
        let record = Record::decode(&self.table, stored, true, NOW).expect("a valid record");
        json!(record.items().expect("valid items"))
    }
}

fn attributes(item: Json) -> Attributes {
    serde_json::from_value(item).expect("valid attributes")
}

#[tokio::test]
async fn writes_that_arrive_during_a_read_share_the_next_one() {
    for store in Fixture::both() {
        let delay = store.sloppy_answers.write().await;
        let writes = store.increments(200);
        let mut results = store.queues.submit(&store, &writes[..1]);
        store.has_read.notified().await;
        for write in writes[1..].chunks(1) {
            results.extend(store.queues.submit(&store, write));
        }
        drop(delay);
        for (at, result) in join_all(results).await.into_iter().enumerate() {
            assert_eq!(json!(result.expect("a write").new)["n"]["N"], (at + 1).to_string());
        }
        assert_eq!(store.take_requests(), (2, 2));
        assert_eq!(store.items()[0]["n"]["N"], "200");
        assert!(store.queues.is_idle());
    }
}

#[tokio::test]
async fn a_write_does_not_use_a_read_that_began_before_it() {
    for store in Fixture::both() {
        let other_gateway = store.other_gateway();
        let delay = store.sloppy_answers.write().await;
        let writes = store.increments(3);
        let first = store.queues.submit(&store, &writes[..1]);
        store.has_read.notified().await;
        assert_eq!(other_gateway.errors(&writes[1..2]).await, [None]);
        let last = store.queues.submit(&store, &writes[2..]).remove(0);
        drop(delay);
        join_all(first).await;
        assert_eq!(json!(last.await.expect("a write").new)["n"]["N"], "3");
    }
}

#[tokio::test]
async fn a_dropped_request_does_not_abandon_the_others() {
    for store in Fixture::both() {
        let delay = store.sloppy_answers.write().await;
        let writes = store.increments(4);
        let mut results = store.queues.submit(&store, &writes[..2]);
        store.has_read.notified().await;
        results.extend(store.queues.submit(&store, &writes[2..]));
        // The write that started the queue is dropped during its read, and another while it waits.
        let kept: Vec<_> = results.into_iter().skip(1).step_by(2).collect();
        drop(delay);
        assert!(join_all(kept).await.iter().all(Result::is_ok));
        assert_eq!(store.items()[0]["n"]["N"], "3");
    }
}

#[tokio::test]
async fn a_full_queue_throttles_only_its_own_record() {
    let store = Fixture::new(false);
    let mut writes: Vec<_> = (0..=MAX_WAITING).map(|_| store.update("SET a = :one")).collect();
    writes.push(store.put_at(&store.key("bystander", 0), json!({})));
    let mut expected = vec![None; writes.len()];
    expected[MAX_WAITING] = Some(Kind::Throttled);
    assert_eq!(store.errors(&writes).await, expected);
}

#[tokio::test]
async fn each_write_has_its_own_error_unless_the_commit_fails() {
    for store in Fixture::both() {
        let key = store.key("hot", 0);
        let text = || store.put_at(&key, json!({ "n": { "S": "text" } }));
        let writes = || [text(), store.update("ADD n :one"), store.update("ADD m :one")];
        let unknown = Error::Unknown(Ambiguity::Unavailable { have: 1, need: 2 });
        store.state().commit_errors.push_back(unknown);
        assert_eq!(store.errors(&writes()).await, [Some(Kind::Internal); 3]);
        assert_eq!(store.errors(&writes()).await, [None, Some(Kind::Validation), None]);
    }
}

#[tokio::test]
async fn always_writable_writes_do_not_wait_for_the_owners() {
    for store in Fixture::both() {
        store.run(&store.increments(20)).await;
        store.state().are_owners_silent = true;
        let delay = store.strict_answers.write().await;
        let copy = [store.update("SET copy = n")];
        let others = async {
            for _ in 0..2 {
                assert_eq!(store.errors(&[store.update("ADD m :one")]).await, [None]);
            }
            drop(delay);
        };
        assert_eq!(futures::join!(store.errors(&copy), others).0, [None]);
        let item = &store.items()[0];
        assert_eq!([&item["n"]["N"], &item["copy"]["N"], &item["m"]["N"]], ["20", "20", "2"]);
    }
}

#[tokio::test]
async fn a_write_that_needs_the_owners_fails_retryably_without_them() {
    for store in Fixture::both() {
        let writes = [store.update("SET n = n + :one"), store.update("ADD m :one")];
        let results = join_all(store.queues.submit(&store, &writes));
        let fail_strict_read = async {
            store.has_read.notified().await;
            store.state().read_errors.push_back(UNAVAILABLE);
        };
        let ((), results) = futures::join!(fail_strict_read, results);
        let kinds: Vec<_> = results.into_iter().map(|result| Some(result.err()?.kind)).collect();
        assert_eq!(kinds, [Some(Kind::Internal), None]);
        assert_eq!(store.errors(&writes[..1]).await, [Some(Kind::Validation)], "n does not exist");
    }
}

#[tokio::test]
async fn always_writable_writes_go_on_when_the_read_fails() {
    for store in Fixture::both() {
        store.run(&store.increments(20)).await;
        store.state().read_errors.push_back(UNAVAILABLE);
        let writes = [store.update("SET copy = n"), store.update("ADD n :one")];
        assert_eq!(store.errors(&writes).await, [Some(Kind::Internal), None]);
        assert_eq!(store.items()[0]["n"]["N"], "21");

        store.state().read_errors.push_back(Error::Refused(Refusal::Overloaded));
        assert_eq!(store.errors(&store.increments(1)).await, [Some(Kind::Overloaded)]);
    }
}

#[tokio::test]
async fn a_deletion_that_can_cancel_nothing_is_not_acknowledged() {
    let store = Fixture::new(true);
    store.run(&store.increments(1)).await;
    store.state().read_errors.push_back(UNAVAILABLE);
    let delete = store.write_at(&store.key("hot", 0), Write::Delete);
    assert_eq!(store.errors(&[delete]).await, [Some(Kind::Internal)]);
}

#[tokio::test]
async fn large_items_are_committed_in_several_rounds() {
    const ITEM_BYTES: usize = 256 << 10;
    let store = Fixture::new(false);
    let large = json!({ "text": { "S": "x".repeat(ITEM_BYTES) } });
    store.run(&[store.put_at(&store.key("hot", 0), large)]).await;
    store.take_requests();
    let count = MAX_RESULT_BYTES / (2 * ITEM_BYTES) + 1;
    assert_eq!(store.errors(&store.increments(count)).await, vec![None; count]);
    assert_eq!(store.take_requests(), (2, 2));
    assert_eq!(store.items()[0]["n"]["N"], count.to_string());
}

#[tokio::test]
async fn a_cart_that_a_merge_overfilled_takes_overwrites() {
    let store = Fixture::new(true);
    let put = |line| store.put_at(&store.key("hot", line), json!({}));
    // Two gateways fill the cart at once, to more than its limit.
    let other_gateway = store.other_gateway();
    let halves = [0..MAX_WAITING, MAX_WAITING..2 * MAX_WAITING].map(|lines| lines.map(put));
    let [first, second] = halves.map(Vec::from_iter);
    let delay = store.sloppy_answers.write().await;
    let results = store.queues.submit(&store, &first);
    store.has_read.notified().await;
    other_gateway.run(&second).await;
    drop(delay);
    join_all(results).await;
    assert_eq!(store.items().as_array().map(Vec::len), Some(2 * MAX_WAITING));
    let overwrites: Vec<_> = (0..MAX_WAITING).map(put).collect();
    assert_eq!(store.errors(&overwrites).await, [None; MAX_WAITING]);
}

#[tokio::test]
async fn a_cart_that_fills_during_a_batch_takes_the_writes_that_fit() {
    let store = Fixture::new(true);
    let puts = |lines: std::ops::Range<usize>| -> Vec<_> {
        lines.map(|line| store.put_at(&store.key("hot", line), json!({}))).collect()
    };
    let other_gateway = store.other_gateway();
    let delay = store.sloppy_answers.write().await;
    let writes = puts(0..3);
    let results = store.queues.submit(&store, &writes);
    store.has_read.notified().await;
    other_gateway.run(&puts(3..503)).await;
    other_gateway.run(&puts(503..1_001)).await;
    store.state().commit_errors.push_back(Error::Refused(Refusal::CartFull(1_000)));
    drop(delay);
    let errors = join_all(results).await.into_iter().map(|result| Some(result.err()?.kind));
    assert_eq!(errors.collect::<Vec<_>>(), [None, None, Some(Kind::CollectionFull)]);
}

#[tokio::test]
async fn a_batch_makes_one_read_and_one_commit_per_record() {
    let store = Fixture::new(true);
    let put = |line| store.put_at(&store.key(["hot", "other"][line % 2], line), json!({}));
    assert_eq!(store.errors(&(0..25).map(put).collect::<Vec<_>>()).await, [None; 25]);
    assert_eq!(store.take_requests(), (2, 2));
    assert_eq!(store.items().as_array().map(Vec::len), Some(13));
}

#[test]
fn transient_failures_of_a_batch_are_unprocessed_items() {
    let store = Fixture::new(false);
    let [a, b, c] = ["a", "b", "c"].map(|id| store.key(id, 0));
    let writes = [
        store.put_at(&a, json!({})),
        store.put_at(&b, json!({})),
        store.write_at(&c, Write::Delete),
    ];
    let answer = |kinds: [Option<Kind>; 3]| {
        let errors = kinds.map(|kind| kind.map(|kind| ApiError::new(kind, "why")));
        unprocessed(&writes, errors).map(|items| json!(items)).map_err(|error| error.kind)
    };
    let requests = json!([{ "PutRequest": { "Item": a } }, { "DeleteRequest": { "Key": c } }]);
    assert_eq!(answer([None; 3]), Ok(json!({})));
    assert_eq!(
        answer([Some(Kind::Internal), None, Some(Kind::Throttled)]),
        Ok(json!({ store.table.name.as_str(): requests }))
    );
    assert_eq!(answer([Some(Kind::Throttled); 3]), Err(Kind::Throttled));
    assert_eq!(answer([None, Some(Kind::CollectionFull), None]), Err(Kind::CollectionFull));
}

#[tokio::test]
async fn a_sweep_drops_nothing_by_stale_settings() {
    for store in [Fixture::new(false), Fixture::new(true), Fixture::atomic(false)] {
        let expired = json!({ "expires": { "N": (NOW.seconds() - 7_200).to_string() } });
        let put = [store.put_at(&store.key("hot", 0), expired)];
        assert_eq!(store.errors(&put).await, [None]);
        for (is_disabled, count) in [(true, 0), (false, 1)] {
            store.state().is_expiry_disabled = is_disabled;
            let swept = sweep_record(&store, &store.table, &put[0].place.record, NOW).await;
            assert_eq!(swept, Ok(count));
        }
    }
}

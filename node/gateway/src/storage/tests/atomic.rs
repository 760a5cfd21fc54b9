//! Atomic tables, over a fake register whose rounds end as a test says.

use cartwheel_client::Atomic;

use super::*;
use crate::{
    expression::condition,
    items::{OnFailure, ReturnValues},
    storage::atomic::{MAX_RECEIPTS, MAX_RESPONSE_BYTES, MAX_ROUND_WRITES, Register},
};

const HOUR_MICROS: u64 = 3_600_000_000;

/// The atomic registers of a [`Fixture`].
#[derive(Default)]
pub(super) struct Registers {
    values: BTreeMap<Vec<u8>, Vec<u8>>,
    rounds: usize,
    injected_faults: VecDeque<InjectedFault>,
}

/// What happens to an update.
enum InjectedFault {
    NoQuorum,
    /// The value is decided, but the proposer does not learn that.
    Unknown,
    /// The first proposal is based on a value that is never decided.
    FirstProposalLoses,
    /// The second proposal is, and the first one wins after all.
    SecondProposalLoses,
}

impl Registers {
    pub(super) fn get(&self, key: &[u8]) -> Option<Vec<u8>> {
        self.values.get(key).cloned()
    }

    pub(super) fn update(
        &mut self,
        key: &[u8],
        mut change: impl FnMut(Option<&[u8]>) -> Update,
    ) -> std::result::Result<Option<Vec<u8>>, AtomicError> {
        self.rounds += 1;
        let injected_fault = self.injected_faults.pop_front();
        match injected_fault {
            Some(InjectedFault::NoQuorum) => return Err(AtomicError::Unavailable(UNAVAILABLE)),
            Some(InjectedFault::FirstProposalLoses) => drop(change(None)),
            Some(InjectedFault::Unknown | InjectedFault::SecondProposalLoses) | None => {}
        }
        let Update::Set(value) = change(self.get(key).as_deref()) else {
            return Err(AtomicError::ConditionFailed(Default::default()));
        };
        assert!(value.len() <= Atomic::MAX_VALUE, "{} bytes", value.len());
        self.values.insert(key.to_vec(), value.clone());
        match injected_fault {
            Some(InjectedFault::Unknown) => return Err(AtomicError::Unknown(Error::Contended)),
            Some(InjectedFault::SecondProposalLoses) => drop(change(None)),
            Some(InjectedFault::NoQuorum | InjectedFault::FirstProposalLoses) | None => {}
        }
        Ok(Some(value))
    }
}

impl Fixture {
    /// An atomic table whose items expire at the attribute `expires`.
    pub(super) fn atomic(has_sort_key: bool) -> Self {
        let store = Self::new(has_sort_key);
        Self { table: Arc::new(Table::clone(&store.table).into_atomic()), ..store }
    }

    fn record(&self) -> Vec<u8> {
        self.table.place(&self.key("hot", 0)).expect("a valid key").record
    }

    fn stored_bytes(&self) -> usize {
        self.state().atomic.get(&self.record()).expect("the record exists").len()
    }

    fn take_rounds(&self) -> usize {
        std::mem::take(&mut self.state().atomic.rounds)
    }

    fn plan(&self, injected_fault: InjectedFault) {
        self.state().atomic.injected_faults.push_back(injected_fault);
    }

    async fn one(&self, write: &Arc<ItemWrite>) -> Result<Written> {
        self.run(std::slice::from_ref(write)).await.remove(0)
    }

    /// Reads the items of the hot partition key.
    async fn read_at(&self, now: Now) -> Json {
        let read = self.queues.read_atomic(self, &self.table, &self.record(), now).await;
        json!(read.expect("a read").items())
    }

    async fn sweep_at(&self, now: Now) -> u64 {
        let register = Register { cluster: self, table: &self.table, key: &self.record() };
        register.sweep(now).await.expect("a sweep")
    }
}

fn after(micros: u64) -> Now {
    Now { micros: NOW.micros + micros, ..NOW }
}

fn returning(values: ReturnValues, mut write: Arc<ItemWrite>) -> Arc<ItemWrite> {
    Arc::get_mut(&mut write).expect("a new write").returns.values = values;
    write
}

/// Adds a condition, in which `:one` is the number 1.
fn only_if(expression: &str, mut write: Arc<ItemWrite>) -> Arc<ItemWrite> {
    let mut scope = Scope::new(BTreeMap::new(), attributes(json!({ ":one": { "N": "1" } })));
    let unique = Arc::get_mut(&mut write).expect("a new write");
    unique.condition = Some(condition(expression, &mut scope).expect("a valid condition"));
    unique.returns.on_failure = OnFailure::AllOld;
    write
}

fn count(item: &Attributes) -> Json {
    json!(item)["n"]["N"].take()
}

fn text(bytes: usize) -> Json {
    json!({ "text": { "S": "x".repeat(bytes) } })
}

#[tokio::test]
async fn a_counter_has_no_limit_and_its_record_is_bounded() {
    for store in [false, true].map(Fixture::atomic) {
        let mut sizes = Vec::new();
        for batch in 0..3 {
            let results = store.run(&store.increments(MAX_WAITING)).await;
            for (number, result) in (batch * MAX_WAITING + 1..).zip(results) {
                assert_eq!(count(&result.expect("a write").new), number.to_string());
            }
            assert_eq!(store.take_rounds(), MAX_WAITING / MAX_ROUND_WRITES);
            sizes.push(store.stored_bytes());
        }
        assert_eq!(sizes[1], sizes[2]);
        assert!(store.queues.is_idle());
    }
}

#[tokio::test]
async fn each_write_of_a_round_sees_the_earlier_ones_and_has_its_own_result() {
    let store = Fixture::atomic(false);
    let create = || only_if("attribute_not_exists(id)", store.update("SET n = :one"));
    let writes = [
        create(),
        create(),
        store.update("SET n = absent"),
        only_if("n = :one", store.update("SET n = n + n, previous = n")),
    ];
    let results = store.run(&writes).await;
    let errors: Vec<_> = results.iter().map(|of| Some(of.as_ref().err()?.kind)).collect();
    assert_eq!(errors, [None, Some(Kind::ConditionalCheckFailed), Some(Kind::Validation), None]);
    assert_eq!(count(&results[1].as_ref().expect_err("it exists").item), "1");
    assert_eq!(store.take_rounds(), 1);
    let item = json!({ "id": { "S": "hot" }, "n": { "N": "2" }, "previous": { "N": "1" } });
    assert_eq!(store.read_at(NOW).await, json!([item]));
    assert_eq!(store.take_rounds(), 0);
}

#[tokio::test]
async fn a_failed_condition_is_reported_only_after_a_round_and_is_final() {
    let store = Fixture::atomic(false);
    let write = [only_if("n = :one", store.update("ADD n :one"))];
    store.plan(InjectedFault::NoQuorum);
    assert_eq!(store.errors(&write).await, [Some(Kind::Internal)]);
    assert_eq!(store.errors(&write).await, [Some(Kind::ConditionalCheckFailed)]);
    // A delayed attempt arrives when the condition holds.
    store.run(&store.increments(1)).await;
    assert_eq!(store.errors(&write).await, [Some(Kind::ConditionalCheckFailed)]);
    assert_eq!(store.read_at(NOW).await[0]["n"]["N"], "1");
}

#[tokio::test]
async fn results_are_those_of_the_proposal_that_was_decided() {
    for injected_fault in [InjectedFault::FirstProposalLoses, InjectedFault::SecondProposalLoses] {
        let store = Fixture::atomic(false);
        store.run(&store.increments(5)).await;
        store.plan(injected_fault);
        assert_eq!(count(&store.one(&store.update("ADD n :one")).await.expect("a write").new), "6");
    }
}

#[tokio::test]
async fn a_retry_takes_effect_once_and_gets_the_first_response() {
    let store = Fixture::atomic(false);
    let write = returning(ReturnValues::UpdatedNew, store.update("ADD n :one"));
    store.plan(InjectedFault::Unknown);
    let unknown = store.one(&write).await.expect_err("the outcome is unknown");
    assert_eq!(unknown.kind, Kind::Internal);
    for writes in store.increments(MAX_RECEIPTS - 2).chunks(MAX_WAITING) {
        store.run(writes).await;
    }
    store.one(&store.write_at(&store.key("hot", 0), Write::Delete)).await.expect("a deletion");
    let retried = store.other_gateway().one(&write).await.expect("a retry");
    assert_eq!(count(&retried.new), "1");
    assert_eq!(store.read_at(NOW).await, json!([]));
}

#[tokio::test]
async fn a_retry_whose_response_was_dropped_is_neither_applied_nor_refused() {
    let store = Fixture::atomic(false);
    let put = store.put_at(&store.key("hot", 0), text(MAX_RESPONSE_BYTES / 2));
    store.one(&put).await.expect("a write");
    let writes = [(); 2].map(|()| returning(ReturnValues::AllNew, store.update("ADD n :one")));
    assert_eq!(store.errors(&writes).await, [None, None]);
    assert_eq!(store.errors(&writes).await, [Some(Kind::Internal), None]);
    assert_eq!(store.read_at(NOW).await[0]["n"]["N"], "2");
}

#[tokio::test]
async fn an_old_conditional_response_is_replayed_only_while_its_item_is_unchanged() {
    let store = Fixture::atomic(true);
    let lock = async |id: u128, second: u64| {
        let mut write = only_if("attribute_not_exists(id)", store.update("SET n = :one"));
        let attempt = Arc::get_mut(&mut write).expect("a new write");
        attempt.id = WriteId(Uuid::from_u128(id));
        attempt.now = after(second * 1_000_000);
        store.errors(&[write]).await[0]
    };
    assert_eq!(lock(1, 0).await, None);
    assert_eq!(lock(2, 0).await, Some(Kind::ConditionalCheckFailed));
    store.one(&store.put_at(&store.key("hot", 1), json!({}))).await.expect("another item");
    assert_eq!(lock(1, 60).await, None);

    store.one(&store.write_at(&store.key("hot", 0), Write::Delete)).await.expect("a release");
    assert_eq!(lock(1, 6).await, None, "the receipt is recent");
    assert_eq!(lock(1, 60).await, Some(Kind::Internal));
    assert_eq!(lock(2, 60).await, Some(Kind::Internal));
    assert_eq!(lock(3, 60).await, None, "no retry was applied");
    assert_eq!(lock(1, 60).await, Some(Kind::Internal), "an equal item has another holder");
}

#[tokio::test]
async fn at_wire_version_1_a_conditional_write_has_a_plain_receipt() {
    let [plain, conditional] = [false; 2].map(Fixture::atomic);
    plain.one(&plain.update("SET n = :one")).await.expect("a write");
    let mut write = only_if("attribute_not_exists(id)", conditional.update("SET n = :one"));
    Arc::get_mut(&mut write).expect("a new write").wire_version = 1;
    conditional.one(&write).await.expect("a write");
    assert_eq!(conditional.stored_bytes(), plain.stored_bytes());
}

#[tokio::test]
async fn requests_drop_nothing_by_stale_settings() {
    let store = Fixture::atomic(false);
    store.state().is_expiry_disabled = true;
    let item = json!({ "n": { "N": "5" }, "expires": { "N": (NOW.seconds() - 1).to_string() } });
    store.one(&store.put_at(&store.key("hot", 0), item)).await.expect("a write");
    store.run(&store.increments(1)).await;
    assert_eq!(store.read_at(NOW).await[0]["n"]["N"], "6");
    store.state().is_expiry_disabled = false;
    store.run(&store.increments(1)).await;
    assert_eq!(store.read_at(NOW).await[0]["n"]["N"], "1");
}

#[tokio::test]
async fn a_batch_does_not_list_an_unknown_outcome_as_unprocessed() {
    let store = Fixture::atomic(false);
    let writes = ["one", "two"].map(|id| store.put_at(&store.key(id, 0), json!({})));
    store.plan(InjectedFault::Unknown);
    let errors = store.run(&writes).await.into_iter().map(Result::err);
    assert_eq!(unprocessed(&writes, errors).map_err(|error| error.kind), Err(Kind::Internal));
}

#[tokio::test]
async fn a_read_does_not_join_a_round_that_began_before_it() {
    let store = Fixture::atomic(false);
    let delay = store.strict_answers.write().await;
    let first = store.queues.read_atomic(&store, &store.table, &store.record(), NOW);
    store.has_read.notified().await;
    store.other_gateway().run(&store.increments(1)).await;
    let second = store.queues.read_atomic(&store, &store.table, &store.record(), NOW);
    drop(delay);
    assert_eq!(first.await.expect("a read").items().len(), 0);
    assert_eq!(second.await.expect("a read").items().len(), 1);
}

#[tokio::test]
async fn a_full_partition_key_still_keeps_all_receipts_and_can_shrink() {
    let store = Fixture::atomic(true);
    // In Base64, two such items would exceed the limit.
    let binary = json!({ "bytes": { "B": "AAAA".repeat(136_000) } });
    let put = |sort, other: &Json| store.put_at(&store.key("hot", sort), other.clone());
    let writes = [put(10, &binary), put(9, &binary), put(8, &binary), put(7, &text(207_800))];
    assert_eq!(store.errors(&writes).await, [None, None, Some(Kind::CollectionFull), None]);
    let increment = || returning(ReturnValues::AllNew, store.update("ADD n :one"));
    for _ in 0..MAX_RECEIPTS / MAX_WAITING {
        let writes: Vec<_> = (0..MAX_WAITING).map(|_| increment()).collect();
        assert_eq!(store.errors(&writes).await, [None; MAX_WAITING]);
    }
    let writes = [store.write_at(&store.key("hot", 9), Write::Delete), put(8, &binary)];
    assert_eq!(store.errors(&writes).await, [None, None]);
    let items = store.read_at(NOW).await;
    let lines: Vec<_> = (0..4).map(|at| &items[at]["line"]["N"]).collect();
    assert_eq!(lines, ["0", "7", "8", "10"]);
}

#[tokio::test]
async fn an_expiry_that_one_gateway_has_seen_holds_for_all() {
    let store = Fixture::atomic(false);
    let expires = json!({ "expires": { "N": (NOW.seconds() + 1).to_string() } });
    store.one(&store.put_at(&store.key("hot", 0), expires)).await.expect("a write");
    let own_clock = Now { is_cluster_time: false, ..after(HOUR_MICROS) };
    assert_ne!(store.read_at(own_clock).await, json!([]));
    assert_eq!(store.read_at(after(HOUR_MICROS)).await, json!([]));
    assert_eq!(store.other_gateway().read_at(NOW).await, json!([]));
}

#[tokio::test]
async fn a_sweep_drops_expired_items_and_old_responses_but_not_the_record() {
    let store = Fixture::atomic(false);
    let mut item = text(1_000);
    item["expires"] = json!({ "N": (NOW.seconds() + 1).to_string() });
    let put = store.put_at(&store.key("hot", 0), item);
    store.run(&[put.clone(), returning(ReturnValues::AllOld, store.update("ADD n :one"))]).await;
    store.take_rounds();
    assert_eq!(store.sweep_at(after(HOUR_MICROS)).await, 0);
    assert_eq!(store.take_rounds(), 0);
    assert_eq!(store.sweep_at(after(2 * HOUR_MICROS)).await, 1);
    assert!(store.stored_bytes() < 100);
    store.one(&put).await.expect("a retry");
    assert_eq!(store.read_at(NOW).await, json!([]));
}

#[tokio::test]
async fn an_undecodable_record_is_an_error_and_is_not_overwritten() {
    let store = Fixture::atomic(false);
    store.state().atomic.values.insert(store.record(), b"other".to_vec());
    assert_eq!(store.errors(&store.increments(1)).await, [Some(Kind::Undecodable)]);
    assert_eq!(store.stored_bytes(), 5);
}

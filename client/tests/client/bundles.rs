//! Reads of a busy connection: which go together, and what becomes of those without an answer.

use std::{
    ops::Range,
    sync::{Arc, atomic::Ordering},
    time::{Duration, Instant},
};

use cartwheel_client::{Attempt, Connecting, Connection, Refusal};
use cartwheel_protocol::{
    bucket::BucketName,
    key::Key,
    request::{Operation, Request, Response},
};
use futures::future::join_all;
use tokio::task::JoinSet;

use crate::support::{Act, Cluster, Node, until};

const WITHIN: Duration = Duration::from_secs(60);
/// Reads that go alone before a connection is busy.
const ALONE: usize = 7;

struct Busy {
    cluster: Cluster,
    node: Arc<Node>,
    connection: Arc<Connection>,
    _unanswered: JoinSet<Attempt>,
}

impl Busy {
    /// A connection on which the next read finds enough others in flight.
    async fn start(is_old: bool) -> Self {
        let cluster = Cluster::start().await;
        let node = cluster.nodes[0].clone();
        node.is_old.store(is_old, Ordering::Relaxed);
        let opened = Connection::open(&cluster.addresses[0], &Connecting::default()).await;
        let connection = Arc::new(opened.unwrap());
        let mut unanswered = JoinSet::new();
        node.will((0..ALONE).map(|_| Act::Silence));
        for connection in vec![connection.clone(); ALONE] {
            unanswered.spawn(async move { connection.request(&get(1), WITHIN).await });
        }
        until("the first reads are there", || node.requests().len() == ALONE).await;
        Self { cluster, node, connection, _unanswered: unanswered }
    }

    /// Makes a request for each length of key at once, and checks that each gets its own answer.
    async fn ask(&self, lengths: Range<usize>, request: fn(usize) -> Request) {
        self.node.will(lengths.clone().map(|_| Act::Echo));
        let ask = async |length| {
            assert_eq!(self.connection.request(&request(length), WITHIN).await, echo(length));
        };
        join_all(lengths.map(ask)).await;
    }

    fn bundles(&self) -> Vec<usize> {
        self.node.bundles.lock().unwrap().clone()
    }
}

fn get(length: usize) -> Request {
    let key = Key::new(BucketName::new("default").unwrap(), vec![b'k'; length].as_slice());
    Request { key, operation: Operation::Get, quorum: None, strict: false, timeout_ms: 60_000 }
}

fn echo(length: usize) -> Attempt {
    Attempt::Answered(Response::Refused(Refusal::KeyTooLong(length)))
}

#[tokio::test]
async fn reads_that_wait_together_leave_together_and_each_gets_its_own_answer() {
    let busy = Busy::start(false).await;
    busy.ask(1..41, get).await;
    assert_eq!(busy.bundles(), [32, 8]);
}

/// The worker has one place for a task that was just woken, and runs that one first.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn reads_of_many_tasks_leave_together_too() {
    let busy = Arc::new(Busy::start(false).await);
    let spawn = |busy: Arc<Busy>| tokio::spawn(async move { busy.ask(1..2, get).await });
    let all = vec![busy.clone(); 20];
    let ended = tokio::spawn(async move { join_all(all.into_iter().map(spawn)).await }).await;
    ended.unwrap().into_iter().for_each(Result::unwrap);
    assert_eq!(busy.bundles(), [20]);
}

#[tokio::test]
async fn writes_long_reads_and_all_reads_at_an_earlier_build_go_alone() {
    let busy = Busy::start(false).await;
    let old = Busy::start(true).await;
    let delete = |length| Request { operation: Operation::Delete { context: None }, ..get(length) };
    busy.ask(1..20, delete).await;
    busy.ask(70_000..70_002, get).await;
    old.ask(1..20, get).await;
    assert_eq!((busy.bundles(), old.bundles()), (vec![], vec![]));
}

#[tokio::test]
async fn a_read_that_the_node_gives_up_goes_again_alone() {
    let busy = Busy::start(false).await;
    busy.node.will([Act::GiveUp]);
    busy.ask(1..4, get).await;
    assert_eq!(busy.bundles(), [3]);
    let lengths = busy.node.requests().into_iter().skip(ALONE).map(|read| read.key.name.len());
    assert_eq!(lengths.collect::<Vec<_>>(), [1, 2, 3, 1]);
    let again = busy.node.requests().pop().unwrap();
    assert!(again.timeout_ms < get(1).timeout_ms, "it has the time that is left");
}

#[tokio::test]
async fn after_a_read_was_given_up_reads_go_alone_for_a_second_and_then_together_again() {
    let busy = Busy::start(false).await;
    let began = Instant::now();
    busy.node.will([Act::GiveUp]);
    busy.ask(1..4, get).await;
    while busy.bundles() == [3] {
        assert!(began.elapsed() < WITHIN, "the rest does not end");
        busy.ask(1..3, get).await;
    }
    assert!(began.elapsed() >= Duration::from_secs(1), "{:?}", busy.bundles());
}

#[tokio::test]
async fn bundles_take_no_flood_of_reads_past_the_limit_of_calls() {
    let busy = Busy::start(false).await;
    busy.node.will((0..3_000).map(|_| Act::Silence));
    let read = get(1);
    // tarpc has a thousand calls in flight at most.
    tokio::select! {
        _ = join_all((0..3_000).map(|_| busy.connection.request(&read, WITHIN))) => panic!("ended"),
        () = until("the limit is reached", || busy.node.requests().len() >= 1_000) => {}
    }
    assert!(busy.bundles().iter().sum::<usize>() <= 512, "{:?}", busy.bundles());
}

#[tokio::test]
async fn a_bundled_read_ends_in_its_own_time_and_the_last_one_cancels_the_call() {
    let busy = Busy::start(false).await;
    busy.node.will([Act::Silence, Act::Silence]);
    let read = get(1);
    let cancelled = || busy.node.cancelled.load(Ordering::Relaxed);
    let impatient = async {
        let ended = busy.connection.request(&read, Duration::from_millis(20)).await;
        assert!(matches!(ended, Attempt::Silent(_)), "{ended:?}");
        until("the bundle is there", || busy.node.requests().len() == ALONE + 2).await;
        assert_eq!((busy.bundles(), cancelled()), (vec![2], 0));
    };
    tokio::select! {
        ended = busy.connection.request(&read, WITHIN) => panic!("{ended:?}"),
        () = impatient => {}
    }
    until("the node has dropped both", || cancelled() == 2).await;
}

#[tokio::test]
async fn a_bundled_read_ends_with_its_connection() {
    let mut busy = Busy::start(false).await;
    busy.node.will([Act::Silence]);
    let kill = async {
        until("the bundle is there", || busy.node.requests().len() > ALONE).await;
        busy.cluster.kill(0).await;
    };
    let read = get(1);
    let (ended, ()) = tokio::join!(busy.connection.request(&read, WITHIN), kill);
    assert!(matches!(&ended, Attempt::Silent(why) if !why.contains("within")), "{ended:?}");
}

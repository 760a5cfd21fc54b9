//! The shard and control threads wait for the disk, as the model and the simulator assume.
//!
//! The real threads run over an engine whose commits the test releases one by one. To show that
//! something has *not* been sent, a test sends a query along the same FIFO queues, as a barrier.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::{
    assert_matches,
    cell::RefCell,
    iter::repeat,
    sync::{
        Mutex,
        atomic::{AtomicUsize, Ordering},
        mpsc::{Receiver, Sender, channel},
    },
};

use cartwheel_protocol::{
    CopyQuery, Message,
    bucket::{Bucket, BucketName},
    id::{AddId, NodeId, Zone},
    key::{Key, Partition, Partitions},
    membership::{Ballot, Decree, MemberMessage, Proposal, Stamped},
    object::Addition,
    request::{Operation, Request, Response},
    ring::{Layout, Member},
    view::View,
};
use futures::future::{BoxFuture, Shared};

use super::*;
use crate::{
    engine::{Batch, Engine, EngineError, Layer, MemoryEngine},
    server::scripted::{CLUSTER, Cluster, identity, node_id, until},
    store::metadata::read_membership,
    transport::{Dropped, PeerTransport, tests::Events},
};

/// The number of writes that [`assert_waits_for_each_commit`] submits.
const WRITES: usize = 4;
/// A delay that no test reaches, in milliseconds.
const NEVER_MS: u32 = 3_600_000;
/// An address that refuses connections.
const UNREACHABLE: &str = "127.0.0.1:0";

/// An engine that blocks each commit until the test releases it.
struct HeldEngine {
    memory: MemoryEngine,
    begun: AtomicUsize,
    releases: Mutex<Receiver<()>>,
}

impl Layer for HeldEngine {
    fn below(&self) -> &dyn Engine {
        &self.memory
    }

    fn commit(&self, batch: Batch) -> Result<(), EngineError> {
        self.begun.fetch_add(1, Ordering::SeqCst);
        // The channel closes when the test ends, which releases all commits.
        let _: Result<(), _> = self.releases.lock().unwrap().recv();
        self.memory.commit(batch)
    }
}

/// A transport that records a shard's messages and delivers none.
#[derive(Default)]
struct Recorder(Mutex<Vec<(NodeId, Message)>>);

impl PeerTransport for Recorder {
    fn queue(&self, to: NodeId, message: &Message) -> Result<(), Dropped> {
        self.0.lock().unwrap().push((to, message.clone()));
        Ok(())
    }

    fn flush(&self, _: NodeId) {}
}

/// The threads of a node on a [`HeldEngine`]: one shard, the control thread and the committer.
struct Threads {
    engine: Arc<HeldEngine>,
    releases: Sender<()>,
    router: Arc<Router>,
    recorder: Arc<Recorder>,
    control: ControlInbox,
    peers: Arc<TcpPeers>,
    snapshot: watch::Receiver<Snapshot>,
    shards: Shards,
}

impl Threads {
    fn start(me: NodeId, view: &Arc<View>) -> Self {
        Self::resume(me, PersistentState::new(view.clone()))
    }

    fn resume(me: NodeId, saved: PersistentState) -> Self {
        let (releases, released) = channel();
        let engine = Arc::new(HeldEngine {
            memory: MemoryEngine::new(),
            begun: AtomicUsize::new(0),
            releases: Mutex::new(released),
        });
        let common = Common {
            id: me,
            incarnation: Incarnation(me.0),
            core: Arc::new(CoreConfig { max_timeout_ms: NEVER_MS, ..CoreConfig::new(CLUSTER) }),
            engine: engine.clone(),
            trees: KeptTrees::default(),
            time: Arc::new(Default::default),
            fail_stop: Arc::new(|reason| panic!("the node stopped: {reason}")),
            gate: None,
        };
        let config = NodeConfig { shards: 1, ..NodeConfig::default() };
        let inboxes = Inboxes::new(&config);
        let router = Arc::new(inboxes.router(WallClock::with_offset(0)));
        let queued = inboxes.memory().part(Part::Peers).clone();
        let (control, receiver) = control::inbox();
        let recorder = Arc::new(Recorder::default());
        // The shard's reports are discarded, so that it never comes to suspect its silent peers.
        let outbound = |id| ShardOutbound::new(id, recorder.clone(), control::inbox().0);
        let woken = control.clone();
        let wake = move || woken.notify(ControlEvent::Durable);
        let mut shards = inboxes.start(&common, &config, outbound, wake).unwrap();

        let Member { name, address, .. } = saved.view.member(me).unwrap();
        let events = Arc::new(Events::default());
        let peers = TcpPeers::new(identity(me, address), Limits::default(), events, queued);
        let peers = Arc::new(peers);
        let passive = MemberConfig {
            gossip_every_ms: NEVER_MS,
            backoff_ms: NEVER_MS,
            ..MemberConfig::new(name, address)
        };
        let (publisher, snapshot) = watch::channel(Snapshot::default());
        let parts = Parts {
            me,
            name: name.to_string(),
            membership: Membership::new(me, passive),
            receiver,
            writer: shards.take_writer().unwrap(),
            router: router.clone(),
            dialer: Dialer::new(peers.clone()),
            snapshot: publisher,
            shards: shards.statuses(),
            reaping: Reaping::new(shards.statuses(), None, None),
            incarnations: Arc::default(),
            clock: Arc::new(SharedClock::new(me, common.incarnation, router.clock())),
            joins_without_zone: false,
        };
        Control::new(parts, Some(Arc::new(saved))).spawn(common.fail_stop).unwrap();
        Self { engine, releases, router, recorder, control, peers, snapshot, shards }
    }

    /// Waits until the `number`th commit has begun. The committer has then announced all earlier
    /// ones to the other threads.
    async fn wait_for_commit(&self, number: usize) {
        until("a commit begins", || self.engine.begun.load(Ordering::SeqCst) == number).await;
    }

    fn release_commit(&self) {
        self.releases.send(()).unwrap();
    }

    /// Queues an addition with W = 1, and returns its future response.
    fn add(&self, key: Key, number: usize) -> Shared<BoxFuture<'_, Response>> {
        let add_id = AddId(number as u128 + 1);
        let add = [Addition::new(add_id, "milk", 1)].into();
        let change = request(Operation::Change { cancel: [].into(), add, context: None });
        let change = Request { key, ..change };
        let response = self.router.request(change).map(|reply| reply.response).boxed().shared();
        // The first poll queues the request.
        assert_eq!(response.clone().now_or_never(), None);
        response
    }

    /// Waits until the shard has handled all queued events, and sent their messages and replies.
    async fn shard_barrier(&self) {
        let response = self.router.request(request(Operation::GetLocal)).await.response;
        assert!(!matches!(response, Response::Refused(_)), "{response}");
    }

    /// Returns the distinct messages of these kinds that the shard has sent to `peer`, after a
    /// barrier.
    async fn sent(&self, peer: NodeId, kinds: &[&str]) -> Vec<Message> {
        self.shard_barrier().await;
        let mut sent = Vec::new();
        for (to, message) in self.recorder.0.lock().unwrap().iter() {
            let is_of_kind =
                message.to_string().split(' ').next().is_some_and(|it| kinds.contains(&it));
            if *to == peer && is_of_kind && !sent.contains(message) {
                sent.push(message.clone());
            }
        }
        sent
    }

    /// Returns the membership messages that the first of the mock `peers` has received, after a
    /// barrier.
    async fn gossiped(&self, peers: &Cluster) -> Vec<MemberMessage> {
        let is_barrier = |sent: &Stamped| matches!(sent.message, MemberMessage::Clock(_));
        let received = &peers.nodes[0].gossip;
        self.gossip(MemberMessage::AskClock);
        let has_barrier = || received.lock().unwrap().iter().any(|(_, sent)| is_barrier(sent));
        until("the control thread responds", has_barrier).await;
        let mut received = received.lock().unwrap();
        received.retain(|(_, sent)| !is_barrier(sent));
        received.iter().map(|(_, sent)| sent.message.clone()).collect()
    }

    /// Queues a membership message from the first mock peer.
    fn gossip(&self, message: MemberMessage) {
        assert!(self.control.message(node_id(0), message.into()));
    }
}

impl Drop for Threads {
    fn drop(&mut self) {
        self.control.notify(ControlEvent::Stop);
    }
}

/// Returns a view of four nodes, of which only the first has an address that may be reachable.
fn view(first_address: &str) -> Arc<View> {
    let member = |at| Member {
        id: node_id(at),
        name: format!("n{at}").into(),
        address: if at == 0 { first_address } else { UNREACHABLE }.into(),
        zone: Zone("z1".into()),
        weight: 1,
    };
    let layout = Layout::form((0..4).map(member), Partitions::new(16).unwrap(), Bucket::built_in());
    Arc::new(View::new(Arc::new(layout.unwrap())))
}

fn cart() -> Key {
    Key::new(BucketName::new("carts").unwrap(), &b"cart"[..])
}

fn request(operation: Operation) -> Request {
    Request { key: cart(), operation, quorum: Some(1), strict: false, timeout_ms: NEVER_MS }
}

/// Returns the cart's three owners, and then its fallback.
fn preference_list(view: &View) -> Vec<NodeId> {
    let partition = view.place(cart()).partition;
    view.all_owners(partition, 3).chain(view.fallbacks(partition, 3)).collect()
}

/// Returns distinct carts that have the preference list of [`cart`].
fn neighbours(view: &View) -> impl Iterator<Item = Key> {
    let carts = (0..).map(|number: u32| Key::new(cart().bucket, &number.to_be_bytes()[..]));
    carts.filter(|key| view.partitions().of(key) == view.partitions().of(&cart()))
}

/// Returns the messages with which the first owner replicates [`WRITES`] additions to the second,
/// one for each of `carts`. A cart's first write is sent whole, and later ones as changes.
async fn puts(view: &Arc<View>, carts: impl Iterator<Item = Key>) -> Vec<Message> {
    let [coordinator, owner, _, _] = preference_list(view).try_into().unwrap();
    let node = Threads::start(coordinator, view);
    let _responses: Vec<_> = carts.zip(0..WRITES).map(|(key, at)| node.add(key, at)).collect();
    node.sent(owner, &["Put", "PutChange"]).await
}

/// Starts a node that is connected to the first of some mock peers.
async fn connected_node() -> (Threads, Cluster, Arc<View>) {
    let peers = Cluster::start(&Limits::default()).await;
    let view = view(&peers.addresses[0]);
    let node = Threads::start(node_id(1), &view);
    until("the peer is connected", || node.peers.connected() == [node_id(0)]).await;
    (node, peers, view)
}

/// Submits [`WRITES`] writes, each in a commit of its own, and asserts that `count_visible` always
/// returns the number of released commits. The next write is already waiting whenever a commit is
/// released, so an off-by-one error shows too.
async fn assert_waits_for_each_commit(
    node: &Threads,
    submit: impl Fn(usize),
    count_visible: impl AsyncFn() -> usize,
) {
    submit(0);
    for durable in 0..WRITES {
        node.wait_for_commit(durable + 1).await;
        if durable + 1 < WRITES {
            submit(durable + 1);
        }
        let visible = count_visible().await;
        assert_eq!(visible, durable, "{visible} writes are visible, but {durable} are durable");
        node.release_commit();
    }
}

#[tokio::test]
async fn coordinator_replies_only_after_its_commit() {
    let view = view(UNREACHABLE);
    let node = Threads::start(preference_list(&view)[0], &view);
    let responses = RefCell::new(Vec::new());
    let submit = |number| responses.borrow_mut().push(node.add(cart(), number));
    let count_written = async || {
        node.shard_barrier().await;
        let arrived = responses.borrow().clone().into_iter().filter_map(FutureExt::now_or_never);
        arrived.filter(|response| matches!(response, Response::Written { .. })).count()
    };
    assert_waits_for_each_commit(&node, submit, count_written).await;
}

#[tokio::test]
async fn owner_and_fallback_acknowledge_only_after_their_commit() {
    let view = view(UNREACHABLE);
    let [coordinator, owner, _, fallback] = preference_list(&view).try_into().unwrap();
    let changes = puts(&view, repeat(cart())).await;
    // A fallback is never sent a change.
    let whole = puts(&view, neighbours(&view)).await;
    for (replica, puts) in [(owner, &changes), (owner, &whole), (fallback, &whole)] {
        let node = Threads::start(replica, &view);
        let submit = |at: usize| assert!(node.router.deliver(coordinator, vec![puts[at].clone()]));
        let count_acknowledged = async || node.sent(coordinator, &["PutOk"]).await.len();
        assert_waits_for_each_commit(&node, submit, count_acknowledged).await;
    }
}

#[tokio::test]
async fn retransmission_that_changes_nothing_waits_for_the_first_commit() {
    let view = view(UNREACHABLE);
    let [coordinator, owner, _, _] = preference_list(&view).try_into().unwrap();
    for puts in [puts(&view, repeat(cart())).await, puts(&view, neighbours(&view)).await] {
        let node = Threads::start(owner, &view);
        let submit =
            |at: usize| assert!(node.router.deliver(coordinator, vec![puts[at].clone(); 2]));
        let count_acknowledged = async || node.sent(coordinator, &["PutOk"]).await.len();
        assert_waits_for_each_commit(&node, submit, count_acknowledged).await;
    }
}

/// In its own turn, the retry finds no write buffered, although the first attempt is not durable.
#[tokio::test]
async fn retry_during_the_first_commit_waits_for_it() {
    let view = view(UNREACHABLE);
    let [coordinator, owner, _, _] = preference_list(&view).try_into().unwrap();
    let node = Threads::start(coordinator, &view);
    let _first = node.add(cart(), 0);
    node.wait_for_commit(1).await;
    let retry = node.add(cart(), 0);
    let puts = node.sent(owner, &["Put"]).await;
    assert_eq!(retry.clone().now_or_never(), None, "the coordinator's copy is not durable");

    let replica = Threads::start(owner, &view);
    for _ in 0..2 {
        assert!(replica.router.deliver(coordinator, puts.clone()));
        replica.wait_for_commit(1).await;
        assert_eq!(replica.sent(coordinator, &["PutOk"]).await, [], "its copy is not durable");
    }

    // The retry may have a commit of its own.
    node.release_commit();
    node.release_commit();
    until("the retry is answered", || retry.clone().now_or_never().is_some()).await;
    assert_matches!(retry.await, Response::Written { .. });
}

#[tokio::test]
async fn promise_and_vote_bind_a_restarted_node() {
    let (node, peers, view) = connected_node().await;
    let ballot = |round| Ballot { round, proposer: node_id(0).0 };
    let decree = Decree::Joint { commands: [].into(), withdrawn: [].into(), reaped: view.reaped() };
    node.gossip(MemberMessage::Accept(view.id(), ballot(2), Proposal { decree, is_bound: false }));
    node.release_commit();
    let saved = || read_membership(&node.engine.memory).unwrap();
    until("the vote is durable", || saved().is_some()).await;
    let saved = saved().unwrap();
    drop(node);

    let node = Threads::resume(node_id(1), saved);
    until("the peer is connected", || node.peers.connected() == [node_id(0)]).await;
    for round in [1, 3] {
        node.gossip(MemberMessage::Prepare(view.id(), ballot(round)));
        node.release_commit();
    }
    let first_promise = || {
        peers.nodes[0].gossip.lock().unwrap().iter().find_map(|(_, sent)| {
            let MemberMessage::Promise(_, promised, vote) = &sent.message else { return None };
            Some((*promised, vote.is_some()))
        })
    };
    until("the node promises", || first_promise().is_some()).await;
    assert_eq!(first_promise(), Some((ballot(3), true)));
}

#[tokio::test]
async fn promises_and_votes_are_sent_only_after_their_commit() {
    let (node, peers, view) = connected_node().await;
    let decree = Decree::Joint { commands: [].into(), withdrawn: [].into(), reaped: view.reaped() };
    let proposal = Proposal { decree, is_bound: false };
    let ballot = |round| Ballot { round, proposer: node_id(0).0 };
    let prepare = |round| MemberMessage::Prepare(view.id(), ballot(round));
    let accept = |round| MemberMessage::Accept(view.id(), ballot(round), proposal.clone());
    let requests: [_; WRITES] = [prepare(1), accept(1), prepare(2), accept(2)];
    let submit = |at: usize| node.gossip(requests[at].clone());
    let count_granted = async || {
        let is_granted = |message: &MemberMessage| {
            matches!(message, MemberMessage::Promise(..) | MemberMessage::Accepted(..))
        };
        node.gossiped(&peers).await.into_iter().filter(is_granted).count()
    };
    assert_waits_for_each_commit(&node, submit, count_granted).await;
}

#[tokio::test]
async fn view_reaches_peers_shards_and_clients_only_after_its_commit() {
    let (node, peers, first) = connected_node().await;
    let bump = |view: &Arc<View>| Some(Arc::new(view.bumped(node_id(0))));
    let views: Vec<_> = std::iter::successors(Some(first), bump).take(WRITES + 1).collect();
    let submit = |at: usize| node.gossip(MemberMessage::View(views[at + 1].clone()));
    let count_adopted = async || {
        node.gossip(MemberMessage::AskView);
        let gossiped = node.gossiped(&peers).await;
        let Some(MemberMessage::View(sent)) = gossiped.last() else { panic!("{gossiped:?}") };
        let query =
            CopyQuery { partition: Partition(0), bucket: None, after: None, with_values: true };
        assert_eq!(node.router.copies(query).await.unwrap().view, sent.id(), "the shard's view");
        let published = node.snapshot.borrow().view.as_ref().unwrap().id();
        assert_eq!(published, sent.id(), "the clients' view");
        views.iter().position(|view| view.id() == sent.id()).unwrap()
    };
    assert_waits_for_each_commit(&node, submit, count_adopted).await;
}

#[tokio::test]
async fn backup_starts_the_repair_of_a_corrupt_record() {
    let view = view(UNREACHABLE);
    let node = Threads::start(preference_list(&view)[0], &view);
    let statuses = node.shards.statuses();
    let status = &statuses[0];
    node.shard_barrier().await;
    until("the scans after a start have ended", || {
        !status.is_scanning_for_corruption.load(Ordering::Relaxed) && status.exchanges.left() == 0
    })
    .await;

    let place = view.place(cart());
    let mut batch = Batch::new();
    batch.write(cartwheel_driver::storage::engine_key(&place), Some("corrupt".into()));
    node.engine.memory.commit(batch).unwrap();
    let query =
        CopyQuery { partition: place.partition, bucket: None, after: None, with_values: true };
    assert_eq!(node.router.copies(query).await.unwrap().corrupt, [cart()]);
    until("the record awaits repair", || status.unrepaired.load(Ordering::Relaxed) == 1).await;
}

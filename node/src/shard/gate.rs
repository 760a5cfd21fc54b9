//! The gate: runs a shard one input at a time, as a replay of a path of the model commands.
//!
//! It wraps the shard's [`NodeIo`]. Time stands still, no timer is set, and reports go nowhere.
//! Messages and replies leave as usual, but commits and arriving messages are held.

use std::{
    collections::VecDeque,
    io::{self, Read as _, Write as _},
    mem,
    sync::Arc,
    time::{Duration, Instant},
};

use cartwheel_driver::{
    Limits,
    commit::Commit,
    shard::{Dropped, Event, Io, Shard, Usage},
    storage::ShardStorage,
};
use cartwheel_protocol::{
    Effect, Input, Message, Replica, Report,
    id::NodeId,
    key::{Partition, RecordKey},
    membership::ClusterTime,
    queue::Call,
    record::Storage as _,
    request::Response,
};
use cartwheel_rpc::gate::{self, Answer, Command};
use serde::{Serialize, de::DeserializeOwned};
use tokio::runtime::Handle;

use super::{Outbound, ReplySender, Router, io::NodeIo};
use crate::transport::TcpPeers;

/// The parts of a gated node that commands act on, besides its shard.
pub(crate) struct Controls {
    pub(crate) router: Arc<Router>,
    pub(crate) peers: Arc<TcpPeers>,
    pub(crate) network: Handle,
}

struct GatedIo<O> {
    inner: NodeIo<O>,
    /// The events for the shard's next turn.
    events: VecDeque<Event<ReplySender>>,
    held: VecDeque<Commit>,
    /// The last step that the committer has made durable.
    durable: u64,
    arrived: Vec<(NodeId, Message)>,
    /// What the current command has led to so far.
    answer: Answer,
}

/// Reads a frame from the replayer.
pub(crate) fn read<T: DeserializeOwned>() -> io::Result<T> {
    let mut length = [0; 4];
    io::stdin().read_exact(&mut length)?;
    let mut content = Vec::new();
    io::stdin().take(u32::from_be_bytes(length).into()).read_to_end(&mut content)?;
    gate::decode(&content)
}

/// Writes a frame to the replayer.
pub(crate) fn write(value: &impl Serialize) -> io::Result<()> {
    let mut output = io::stdout().lock();
    output.write_all(&gate::encode(value)?)?;
    output.flush()
}

/// Executes commands until the replayer is gone.
pub(super) fn run<O: Outbound>(
    mut shard: Shard<ReplySender>,
    inner: NodeIo<O>,
    controls: &Controls,
) -> io::Result<!> {
    let mut io = GatedIo {
        inner,
        events: VecDeque::new(),
        held: VecDeque::new(),
        durable: 0,
        arrived: Vec::new(),
        answer: Answer::default(),
    };
    loop {
        io.execute(read()?, controls)?;
        while !io.events.is_empty() {
            shard.turn(&mut io);
        }
        write(&Answer { unsynced: io.held.len(), ..mem::take(&mut io.answer) })?;
    }
}

impl<O: Outbound> GatedIo<O> {
    /// Executes a command, apart from the shard's turn.
    fn execute(&mut self, command: Command, controls: &Controls) -> io::Result<()> {
        match command {
            Command::Connect(peers) => {
                let addresses = peers.iter().map(|(node, at)| (*node, at.to_string().into()));
                let context = controls.network.enter();
                controls.peers.set_peers(addresses);
                drop(context);
                self.wait_until(|_| controls.peers.connected().len() == peers.len())?;
            }
            Command::Input(Input::Request { .. } | Input::Abandon { .. }) => {
                self.wait_until(|io| !io.events.is_empty())?;
            }
            Command::Input(Input::View(view)) => {
                controls.router.adopt(&view);
                self.wait_until(|io| !io.events.is_empty())?;
            }
            Command::Input(Input::Message { from, message }) => {
                let messages = vec![message];
                self.events.push_back(Event::Messages { from, messages, at: Duration::ZERO });
            }
            Command::Input(input) => self.events.push_back(Event::Input(input)),
            Command::Sync => {
                self.persist()?;
                self.events.push_back(Event::Durable(self.durable));
            }
            Command::Persist => self.persist()?,
            Command::Inspect(arrivals) => {
                self.wait_until(|io| io.arrived.len() >= arrivals)?;
                self.answer.arrived = mem::take(&mut self.arrived);
                // A new storage has no cache and no uncommitted writes.
                let mut storage = ShardStorage::new(self.inner.parts.id, 1, &Limits::default());
                let first = RecordKey::start_of(Partition(0));
                let records = storage.over(&self.inner.parts.engine);
                self.answer.records = records.scan(&first, None, u16::MAX.into());
            }
        }
        Ok(())
    }

    /// Passes the oldest held commit to the committer, and waits until it is durable.
    fn persist(&mut self) -> io::Result<()> {
        let Some(commit) = self.held.pop_front() else { return Ok(()) };
        let step = commit.step;
        self.inner.flush(Some(commit));
        self.wait_until(|io| io.durable >= step)
    }

    /// Takes events from the node's inbox until a condition holds.
    fn wait_until(&mut self, holds: impl Fn(&Self) -> bool) -> io::Result<()> {
        while !holds(self) {
            let first = self.inner.parts.receiver.receive(Instant::now(), None);
            self.inner.first = first.map_err(|_| io::Error::other("the inbox was closed"))?;
            match self.inner.receive() {
                Some(Event::Request(call)) => {
                    self.events.push_back(Event::Request(Call { arrived: Duration::ZERO, ..call }));
                }
                Some(event @ (Event::Abandoned | Event::View(_))) => self.events.push_back(event),
                Some(Event::Messages { from, messages, .. }) => {
                    self.arrived.extend(messages.into_iter().map(|message| (from, message)));
                }
                Some(Event::Durable(step)) => self.durable = step,
                Some(Event::Connected { .. } | Event::Input(_) | Event::Fetched { .. }) | None => {}
            }
        }
        Ok(())
    }
}

impl<O: Outbound> Io for GatedIo<O> {
    type Client = ReplySender;

    fn now(&self) -> Duration {
        Duration::ZERO
    }

    fn cluster_time(&mut self) -> ClusterTime {
        self.inner.cluster_time()
    }

    fn receive(&mut self) -> Option<Event<ReplySender>> {
        self.events.pop_front()
    }

    fn waiting_requests(&self) -> usize {
        0
    }

    fn is_abandoned(&self, client: &ReplySender) -> bool {
        self.inner.is_abandoned(client)
    }

    fn step(
        &mut self,
        replica: &mut Replica,
        storage: &mut ShardStorage,
        input: Input,
        effects: &mut Vec<Effect>,
    ) -> usize {
        let read_bytes = self.inner.step(replica, storage, input, effects);
        effects.retain(|effect| !matches!(effect, Effect::SetTimer { .. }));
        read_bytes
    }

    fn send(&mut self, to: NodeId, message: Message) {
        self.answer.sent.push((to, message.clone()));
        self.inner.send(to, message);
    }

    fn reply(&mut self, call: Call<ReplySender>, response: Response) {
        self.answer.replies += 1;
        self.inner.reply(call, response);
    }

    fn report(&mut self, _: &Replica, _: Report) {}

    fn flush(&mut self, commit: Option<Commit>) {
        self.held.extend(commit);
        self.inner.flush(None);
    }

    /// Fails at once, so that the step reads the record itself, however slow the disk is.
    fn prefetch(&mut self, key: RecordKey) {
        self.events.push_back(Event::Fetched { key, read: None });
    }

    fn note_dropped(&mut self, what: Dropped) {
        self.inner.note_dropped(what);
    }

    fn note_usage(&mut self, usage: Usage) {
        self.inner.note_usage(usage);
    }

    fn has_room(&self) -> bool {
        self.inner.has_room()
    }

    fn page_pause(&mut self) -> Duration {
        Duration::ZERO
    }
}

//! A cluster of gated nodes, which take the steps of a trace of the model one by one.
//!
//! Messages cross TCP as soon as they are sent, and wait at the receiver's gate. They are then
//! compared with the model's, so a later step can deliver the model's copy, even after a crash.

use std::{
    collections::BTreeMap,
    fs,
    io::{
        self,
        ErrorKind::{BrokenPipe, UnexpectedEof},
    },
    mem::take,
    net::SocketAddr,
    path::{Path, PathBuf},
    process::Stdio,
    sync::Arc,
    time::Duration,
};

use anyhow::{Context as _, anyhow, bail};
use cartwheel_client::{Attempt, ConnectOptions, Connection};
use cartwheel_model::{
    trace::{Fact, Order, Step, Trace},
    world::network::Packet,
};
use cartwheel_protocol::{Input, id::NodeId, request::Request};
use cartwheel_rpc::gate::{self, Answer, Command, Start};
use serde::{Serialize, de::DeserializeOwned};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _, BufReader},
    process::{self, Child, ChildStdin, ChildStdout},
    task::{AbortHandle, JoinSet},
    time::timeout,
};

use super::log::{log_tail, open_log};

/// How long a node may take to answer. No result depends on it but the error.
const PATIENCE: Duration = Duration::from_secs(60);
/// The timeout of a request. The model decides when it fails.
const NEVER: Duration = Duration::from_hours(1);

/// The nodes of one trace. Dropping it kills them without waiting.
pub(crate) struct GatedCluster<'a> {
    binary: &'a Path,
    options: &'a [(String, String)],
    /// The directory for `data/` and the logs in `nodes/`.
    dir: &'a Path,
    trace: &'a Trace,
    running: BTreeMap<NodeId, Node>,
}

struct Node {
    gate: Gate,
    address: SocketAddr,
    connection: Option<Arc<Connection>>,
    /// The requests in flight, which end with their numbers.
    requests: JoinSet<(u64, Attempt)>,
    cancellers: BTreeMap<u64, AbortHandle>,
    /// The number of messages that have been sent to the node in this step.
    arrivals: usize,
}

/// A node's process, with the pipes to its gate.
struct Gate {
    name: String,
    log: PathBuf,
    process: Child,
    commands: ChildStdin,
    answers: BufReader<ChildStdout>,
}

impl<'a> GatedCluster<'a> {
    /// Returns a cluster whose nodes have yet to start, with these options of `serve`.
    pub(crate) fn new(
        binary: &'a Path,
        options: &'a [(String, String)],
        dir: &'a Path,
        trace: &'a Trace,
    ) -> Self {
        Self { binary, options, dir, trace, running: BTreeMap::new() }
    }

    /// Takes a step, and returns what has followed from it.
    pub(crate) async fn take(&mut self, step: &Step) -> anyhow::Result<Vec<Fact>> {
        let mut facts = Vec::new();
        for &(id, ref order) in &step.orders {
            match order {
                Order::Start(incarnation, config) => {
                    let (incarnation, config) = (*incarnation, config.clone());
                    self.start(Start { node: id, incarnation, config, time: Trace::TIME }).await?;
                }
                Order::Input(input) => {
                    self.node(id)?.act_as_client(input).await?;
                    facts.extend(self.execute(id, &Command::Input(input.clone())).await?);
                }
                Order::Sync => facts.extend(self.execute(id, &Command::Sync).await?),
                Order::Crash(keep) => {
                    for _ in 0..*keep {
                        facts.extend(self.execute(id, &Command::Persist).await?);
                    }
                    self.kill(id).await?;
                }
                Order::Wipe => {
                    self.kill(id).await?;
                    fs::remove_dir_all(self.data(id)).context("cannot erase a disk")?;
                }
            }
        }

        for (&to, node) in &mut self.running {
            let Answer { arrived, records, unsynced, .. } =
                node.gate.ask(&Command::Inspect(take(&mut node.arrivals))).await?;
            let packets = arrived.into_iter().map(|(from, message)| Packet { from, to, message });
            facts.extend(packets.map(Fact::Sent));
            facts.extend(records.into_iter().map(|(key, record)| Fact::Durable(to, key, record)));
            facts.push(Fact::Unsynced(to, unsynced));
        }
        Ok(facts)
    }

    /// Kills the nodes, and waits until they are gone.
    pub(crate) async fn stop(mut self) -> io::Result<()> {
        self.running.values_mut().try_for_each(|node| node.gate.process.start_kill())?;
        for node in self.running.values_mut() {
            node.gate.process.wait().await?;
        }
        Ok(())
    }

    fn node(&mut self, id: NodeId) -> anyhow::Result<&mut Node> {
        self.running.get_mut(&id).context("the trace has a step of a node that is down")
    }

    fn data(&self, id: NodeId) -> PathBuf {
        self.dir.join("data").join(self.trace.name(id))
    }

    /// Executes a command. Returns the replies to clients, and the messages to nodes that are down.
    async fn execute(&mut self, from: NodeId, command: &Command) -> anyhow::Result<Vec<Fact>> {
        let node = self.node(from)?;
        let Answer { sent, replies, .. } = node.gate.ask(command).await?;
        let mut facts = Vec::new();
        while facts.len() < replies {
            match timeout(PATIENCE, node.requests.join_next()).await {
                Ok(Some(Ok((number, Attempt::Answered(response))))) => {
                    facts.push(Fact::Replied(from, number, response));
                }
                Ok(Some(Err(error))) if error.is_cancelled() => {}
                other => bail!("a reply of {} did not arrive: {other:?}", node.gate.name),
            }
        }
        for (to, message) in sent {
            match self.running.get_mut(&to) {
                Some(receiver) => receiver.arrivals += 1,
                None => facts.push(Fact::Sent(Packet { from, to, message })),
            }
        }
        Ok(facts)
    }

    async fn start(&mut self, start: Start) -> anyhow::Result<()> {
        let name = self.trace.name(start.node);
        let logs = self.dir.join("nodes");
        fs::create_dir_all(&logs).with_context(|| logs.display().to_string())?;
        let log = logs.join(format!("{name}.log"));

        let mut command = process::Command::new(self.binary);
        command.args(["serve", "--gate", "--die-with-parent", "--io-threads=1", "--data"]);
        command.arg(self.data(start.node));
        command.args(self.options.iter().map(|(name, value)| format!("--option={name}={value}")));
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(open_log(&log)?);
        // In a group of its own, a node does not get the terminal's ctrl-c.
        let spawned = command.process_group(0).kill_on_drop(true).spawn();
        let mut process = spawned.with_context(|| format!("{name} does not start"))?;
        let commands = process.stdin.take().expect("it is piped");
        let answers = BufReader::new(process.stdout.take().expect("it is piped"));

        let mut gate = Gate { name, log, process, commands, answers };
        let node = Node {
            address: gate.ask(&start).await?,
            gate,
            connection: None,
            requests: JoinSet::new(),
            cancellers: BTreeMap::new(),
            arrivals: 0,
        };
        self.running.insert(start.node, node);
        self.connect().await
    }

    async fn kill(&mut self, id: NodeId) -> anyhow::Result<()> {
        let Some(mut node) = self.running.remove(&id) else { return Ok(()) };
        // No peer may dial the port once another process can have it.
        self.connect().await?;
        Ok(node.gate.process.kill().await?)
    }

    /// Connects each running node to exactly the others.
    async fn connect(&mut self) -> anyhow::Result<()> {
        let all = Vec::from_iter(self.running.iter().map(|(id, node)| (*id, node.address)));
        for (id, node) in &mut self.running {
            let peers = all.iter().copied().filter(|(peer, _)| peer != id).collect();
            node.gate.ask::<Answer>(&Command::Connect(peers)).await?;
        }
        Ok(())
    }
}

impl Node {
    /// Sends or cancels the request, if an input is a client's.
    async fn act_as_client(&mut self, input: &Input) -> anyhow::Result<()> {
        if let Input::Request { number, request } = input {
            self.send(*number, request.clone()).await?;
        } else if let Input::Abandon { number } = input {
            self.cancellers.get(number).context("an unknown request is abandoned")?.abort();
        }
        Ok(())
    }

    async fn send(&mut self, number: u64, request: Request) -> anyhow::Result<()> {
        let connection = match self.connection.clone() {
            Some(connection) => connection,
            None => {
                let how =
                    ConnectOptions { connect: PATIENCE, handshake: PATIENCE, ..Default::default() };
                let opened = Connection::open(&self.address.to_string(), &how).await;
                let opened = opened.map_err(|error| self.gate.failure(&error.to_string()))?;
                self.connection.insert(Arc::new(opened)).clone()
            }
        };
        let attempt = async move { (number, connection.request(&request, NEVER).await) };
        self.cancellers.insert(number, self.requests.spawn(attempt));
        Ok(())
    }
}

impl Gate {
    async fn ask<T: DeserializeOwned>(&mut self, what: &impl Serialize) -> anyhow::Result<T> {
        let exchange = async {
            self.commands.write_all(&gate::encode(what)?).await?;
            let mut content = vec![0; self.answers.read_u32().await? as usize];
            self.answers.read_exact(&mut content).await?;
            gate::decode(&content)
        };
        let why = match timeout(PATIENCE, exchange).await {
            Ok(Ok(answer)) => return Ok(answer),
            // Only the end of the process closes the pipes.
            Ok(Err(error)) if matches!(error.kind(), BrokenPipe | UnexpectedEof) => {
                format!("it ended with {}", self.process.wait().await?)
            }
            Ok(Err(error)) => error.to_string(),
            Err(_) => format!("no answer within {PATIENCE:?}"),
        };
        Err(self.failure(&why))
    }

    fn failure(&self, why: &str) -> anyhow::Error {
        let Self { name, log, .. } = self;
        anyhow!("{name} failed: {why}; the end of {}:\n{}", log.display(), log_tail(log, 0))
    }
}

//! The gate's protocol: how a replay steps a node that runs with `--gate`, over its standard input
//! and output.
//!
//! The replayer sends a [`Start`], and gets the node's socket address. It then gets one [`Answer`]
//! for each [`Command`]. Both sides are the same binary, so there are no versions. The frames
//! bypass [`cartwheel_protocol::format`], which a replay tests.

use std::{io, net::SocketAddr, sync::Arc};

use cartwheel_protocol::{
    Config, Input, Message,
    id::{Incarnation, NodeId},
    key::RecordKey,
    membership::ClusterTime,
    record::Stored,
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

/// What an ordinary node would choose, measure or read from its options.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Start {
    /// The id of the store, if it is new.
    pub node: NodeId,
    /// The incarnation of the process.
    pub incarnation: Incarnation,
    /// The configuration of the replica.
    pub config: Arc<Config>,
    /// The cluster's time, which stands still.
    pub time: ClusterTime,
}

/// What a gated node does next.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[expect(clippy::large_enum_variant, reason = "only one exists at a time")]
pub enum Command {
    /// Connects to exactly these peers, and waits for the handshakes.
    Connect(Vec<(NodeId, SocketAddr)>),
    /// Passes an input to the shard. A request or its cancellation must come from a client, so the
    /// node waits for that instead.
    Input(Input),
    /// Makes the oldest held commit durable, and tells the shard.
    Sync,
    /// Makes the oldest held commit durable without telling the shard, as just before a crash.
    Persist,
    /// Waits until this many messages have arrived from peers, and reads the store.
    Inspect(usize),
}

/// What a command has led to.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub struct Answer {
    /// The messages that the shard has sent, with their receivers.
    pub sent: Vec<(NodeId, Message)>,
    /// The number of replies that it has sent to clients.
    pub replies: usize,
    /// The number of commits that are held.
    pub unsynced: usize,
    /// After [`Command::Inspect`], the messages that have arrived since the last one, with their
    /// senders. The shard has not seen them.
    pub arrived: Vec<(NodeId, Message)>,
    /// After [`Command::Inspect`], the records in the engine.
    pub records: Vec<(RecordKey, Stored)>,
}

/// Returns the frame of a value: its length as a big-endian `u32`, and then its content.
///
/// # Errors
/// Fails if the value cannot be serialized, which would be a bug.
pub fn encode(value: &impl Serialize) -> io::Result<Vec<u8>> {
    let content = postcard::to_vec(value).map_err(io::Error::other)?;
    let length = u32::try_from(content.len()).map_err(io::Error::other)?;
    Ok([&length.to_be_bytes()[..], &content].concat())
}

/// Decodes the content of a frame.
///
/// # Errors
/// Fails if it is malformed.
pub fn decode<T: DeserializeOwned>(content: &[u8]) -> io::Result<T> {
    postcard::from_bytes(content).map_err(io::Error::other)
}

//! The connection handshake, which identifies both sides and negotiates the wire format version.
//!
//! The dialler sends a [`Hello`] and the node replies with a [`HelloResponse`]; tarpc then takes
//! over the connection. Each is a frame with a four-byte big-endian length, of at most
//! [`MAX_HELLO`] and [`MAX_RESPONSE`] bytes. The encoding is written by hand and is independent of
//! the format version, because it selects that version:
//!
//! | hello | bytes |
//! | --- | --- |
//! | magic | 4: `CWHL` |
//! | kind | 1: 1 peer, 2 client, 3 bootstrap, 4 identity query, 5 probe |
//! | cluster | 8, big-endian; 0 from a client that does not know it |
//! | node | 8, big-endian: the dialling node; 0 from a client |
//! | oldest and newest format | 1 and 1 |
//! | address | 2 (length, big-endian) and UTF-8: the dialler's own; empty from an application |
//! | runs | 1 (their number) and 24 each: [`IncarnationHistory`], oldest first |
//!
//! A *run* is one execution of a node on its store, encoded as its start, incarnation and commit
//! count (eight bytes each, big-endian). Peers compare runs to detect a store that was rolled back
//! or cloned. In a probe, the node field is 1 if it asks for contacts, and 0 otherwise. In a
//! bootstrap request it is the request's id, and the [`NewCluster`] follows the runs, in postcard.
//! So does its wait for callers, unless that is zero.
//!
//! Trailing bytes are ignored, so that later versions can add fields. A proxy can identify the
//! dialler with [`first_frame`] and [`Hello::decode`].

mod encoding;

use std::{io, time::Duration};

use cartwheel_protocol::{
    id::{ClusterId, NodeId},
    membership::{
        IdentityResponse, IncarnationHistory, LastSeenIncarnation, Run,
        bootstrap::{BootstrapId, NewCluster, WaitingNode},
    },
    wire_version::{DisjointFormats, Formats},
};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    time::timeout,
};

/// The magic bytes at the start of a hello.
pub const MAGIC: [u8; 4] = *b"CWHL";
/// The size of a frame's length prefix, in bytes.
pub const LENGTH_BYTES: usize = 4;
/// The maximum size of a hello in bytes, excluding the length prefix.
pub const MAX_HELLO: usize = 1_024;
/// The maximum size of a response in bytes, which may list the address of every node.
pub const MAX_RESPONSE: usize = 1 << 20;

/// The dialler's first frame: its identity and the format versions that it supports.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Hello {
    /// The purpose of the connection.
    pub kind: Kind,
    /// The dialler's cluster; `None` from a client that does not know it.
    pub cluster: Option<ClusterId>,
    /// The range of format versions that the dialler supports.
    pub formats: Formats,
}

/// The purpose of a connection.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Kind {
    /// A node that will send protocol messages.
    Peer {
        /// The node's id.
        node: NodeId,
        /// The node's advertised address.
        address: String,
        /// The recent runs of its store, including the current one.
        past: IncarnationHistory,
    },
    /// A starting node that asks what its peer knows about its earlier runs. The connection is
    /// closed after the response.
    IdentityQuery {
        /// The node's id.
        node: NodeId,
        /// The address that the node will advertise.
        address: String,
        /// The recent runs of its store, including the one about to start.
        past: IncarnationHistory,
    },
    /// A client that will make requests.
    Client {
        /// The advertised or listening address of the node in whose process the client runs;
        /// `None` from an application. With a node's role, it admits the connection above the
        /// limit for clients. It also tells a fault-injecting proxy which link this is.
        origin: Option<String>,
    },
    /// An operator's request to bootstrap a new cluster on this node.
    Bootstrap {
        /// The id of the request, which its retries share.
        id: BootstrapId,
        /// The settings of the cluster.
        cluster: NewCluster,
        /// How long each seed must have been waiting, so that a member could have dialled it.
        caller_wait: Duration,
    },
    /// A node without a cluster that asks which one its peer belongs to. The connection is closed
    /// after the response.
    Probe {
        /// The node's advertised address.
        address: String,
        /// Whether a peer that waits too is to list all its [`WaitingNode::contacts`].
        wants_contacts: bool,
    },
}

/// A node's reply to a [`Hello`].
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum HelloResponse {
    /// The connection is accepted.
    Welcome(Welcome),
    /// The connection is refused and will be closed.
    Refused(Refused),
    /// The reply to an identity query: what this node knows about the dialler's runs. The dialler
    /// fills in the address that it contacted.
    IdentityResponse(ClusterId, IdentityResponse),
}

/// The identity of a node that accepted a connection, and the negotiated format.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Welcome {
    /// The id of the node's cluster.
    pub cluster: ClusterId,
    /// The node's id.
    pub node: NodeId,
    /// The format version of all following frames.
    pub format: u8,
    /// The node's current run.
    pub run: Run,
}

/// The reason why a node refused a connection.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum Refused {
    /// The dialler belongs to another cluster.
    #[error("the node belongs to cluster {ours}, the caller to {theirs}")]
    WrongCluster {
        /// The cluster of the refusing node.
        ours: ClusterId,
        /// The cluster in the hello.
        theirs: ClusterId,
    },
    /// The two sides have no format version in common. `ours` are those of the refusing node.
    #[error(
        "no common format: the node speaks {}, the caller {}; upgrade the {}",
        .0.ours,
        .0.theirs,
        if .0.ours.newest < .0.theirs.newest { "node" } else { "caller" }
    )]
    Formats(DisjointFormats),
    /// The node's connection limit is reached.
    #[error("the node is at its limit of {0} connections")]
    TooManyConnections(u32),
    /// The node does not belong to a cluster yet.
    #[error("{why}")]
    NoCluster {
        /// The refusing node.
        node: NodeId,
        /// What it is waiting for, or why it will not bootstrap.
        why: String,
    },
    /// The response to a probe, from a node that does not belong to a cluster either.
    #[error("the node is waiting for a cluster")]
    Waiting(Box<WaitingNode>),
    /// The settings of a bootstrap request and the waiting nodes do not make a valid layout.
    #[error("cannot bootstrap: {0}")]
    InvalidLayout(String),
    /// The node cannot bootstrap a cluster, because it already belongs to one.
    #[error("node {node} already belongs to cluster {cluster}; nothing was changed")]
    HasCluster {
        /// Its cluster.
        cluster: ClusterId,
        /// The refusing node.
        node: NodeId,
    },
    /// The dialler's store was rolled back or cloned: it lacks writes that another run of that node
    /// made durable (rule I3).
    #[error("the store is behind what other nodes have seen: {0}")]
    Behind(LastSeenIncarnation),
    /// The node is starting and does not serve yet.
    #[error("node {0} is still starting")]
    NotServing(NodeId),
    /// The node requires TLS, and the dialler connected without it.
    #[error("the node requires TLS, so a certificate directory must be given")]
    NeedsTls,
    /// The dialler's certificate lacks the named role.
    #[error("this requires a certificate for {0}")]
    Forbidden(String),
}

/// Why a handshake failed.
#[derive(Debug, thiserror::Error)]
pub enum HandshakeError {
    /// An I/O error occurred.
    #[error("connection lost during the handshake: {0}")]
    Io(#[from] io::Error),
    /// The other side did not send its frame in time.
    #[error("no handshake within {0:?}")]
    Timeout(Duration),
    /// The other side sent an invalid frame.
    #[error("invalid handshake: {0}")]
    Malformed(&'static str),
    /// The other side refused the connection.
    #[error("refused: {0}")]
    Refused(#[from] Refused),
    /// The node that responded is in an older run than the latest one known, so it may be a stale
    /// clone.
    #[error("an older incarnation of {0} has that address")]
    OlderRun(NodeId),
    /// The node at the address is not the one that the layout lists there.
    #[error("expected node {expected}, found {found}")]
    WrongNode {
        /// The node that was dialled.
        expected: NodeId,
        /// The node that responded.
        found: NodeId,
    },
}

/// The error of decoding an invalid handshake frame.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
#[error("{0}")]
pub struct Malformed(pub &'static str);

/// Returns the payload of the frame at the start of `bytes`, or `None` if the frame is incomplete.
///
/// # Errors
/// Returns [`Malformed`] if the length prefix is invalid.
pub fn first_frame(bytes: &[u8]) -> Result<Option<&[u8]>, Malformed> {
    let Some((length, rest)) = bytes.split_first_chunk::<LENGTH_BYTES>() else {
        return Ok(None);
    };
    let length = frame_length(*length, MAX_HELLO)?;
    Ok(rest.get(..length))
}

/// Sends a hello and waits for the node to accept it. The timeout `deadline` covers both.
///
/// # Errors
/// Returns [`HandshakeError`] if the exchange fails, or the node refuses or belongs to another
/// cluster.
pub async fn greet<S: AsyncRead + AsyncWrite + Unpin>(
    stream: &mut S,
    hello: &Hello,
    deadline: Duration,
) -> Result<Welcome, HandshakeError> {
    match exchange(stream, hello, deadline).await? {
        HelloResponse::IdentityResponse(..) => {
            Err(HandshakeError::Malformed("it answers another question"))
        }
        HelloResponse::Welcome(welcome) => {
            let Formats { oldest, newest } = hello.formats;
            if let Some(theirs) = hello.cluster.filter(|cluster| *cluster != welcome.cluster) {
                // It should have refused. Whoever answers decides nothing about who we are (I1).
                return Err(Refused::WrongCluster { ours: welcome.cluster, theirs }.into());
            }
            if (oldest..=newest).contains(&welcome.format) {
                Ok(welcome)
            } else {
                Err(HandshakeError::Malformed("it chose a format that this side does not speak"))
            }
        }
        HelloResponse::Refused(refused) => Err(refused.into()),
    }
}

/// Sends a [`Kind::IdentityQuery`] and returns what the node knows about the sender's
/// runs. The timeout `deadline` covers both.
///
/// # Errors
/// Fails like [`greet`].
pub async fn query_identity<S: AsyncRead + AsyncWrite + Unpin>(
    stream: &mut S,
    query: &Hello,
    deadline: Duration,
) -> Result<IdentityResponse, HandshakeError> {
    match exchange(stream, query, deadline).await? {
        HelloResponse::IdentityResponse(ours, identity_response) => match query.cluster {
            Some(theirs) if theirs != ours => Err(Refused::WrongCluster { ours, theirs }.into()),
            Some(_) | None => Ok(identity_response),
        },
        HelloResponse::Refused(refused) => Err(refused.into()),
        HelloResponse::Welcome(_) => Err(HandshakeError::Malformed("it answers another question")),
    }
}

/// Sends a hello and reads the response to it. The deadline covers both.
async fn exchange<S: AsyncRead + AsyncWrite + Unpin>(
    stream: &mut S,
    hello: &Hello,
    deadline: Duration,
) -> Result<HelloResponse, HandshakeError> {
    let hello = hello.encode();
    if hello.len() > MAX_HELLO {
        return Err(HandshakeError::Malformed("the hello is too long"));
    }
    let exchange = async {
        write_frame(stream, &hello).await?;
        let frame = read_frame(stream, MAX_RESPONSE).await?;
        HelloResponse::decode(&frame).map_err(|Malformed(why)| HandshakeError::Malformed(why))
    };
    timeout(deadline, exchange).await.map_err(|_| HandshakeError::Timeout(deadline))?
}

/// Waits for a hello and replies as `admit` decides. If this returns a refusal, it has already been
/// sent to the dialler.
pub async fn receive<S: AsyncRead + AsyncWrite + Unpin>(
    stream: &mut S,
    deadline: Duration,
    admit: impl FnOnce(&Hello) -> HelloResponse,
) -> Result<(Hello, Option<Welcome>), HandshakeError> {
    let exchange = async {
        let hello = read_hello(stream).await?;
        let decided = admit(&hello);
        respond(stream, &decided).await?;
        match decided {
            HelloResponse::Welcome(welcome) => Ok((hello, Some(welcome))),
            HelloResponse::IdentityResponse(..) => Ok((hello, None)),
            HelloResponse::Refused(refused) => Err(refused.into()),
        }
    };
    timeout(deadline, exchange).await.map_err(|_| HandshakeError::Timeout(deadline))?
}

/// Reads a hello, without a timeout; see [`receive`].
pub async fn read_hello<S: AsyncRead + Unpin>(stream: &mut S) -> Result<Hello, HandshakeError> {
    let frame = read_frame(stream, MAX_HELLO).await?;
    Hello::decode(&frame).map_err(|Malformed(why)| HandshakeError::Malformed(why))
}

/// Sends the response to a hello.
pub async fn respond<S: AsyncWrite + Unpin>(
    stream: &mut S,
    response: &HelloResponse,
) -> io::Result<()> {
    write_frame(stream, &response.encode()).await
}

async fn write_frame<S: AsyncWrite + Unpin>(stream: &mut S, frame: &[u8]) -> io::Result<()> {
    let mut bytes = Vec::with_capacity(LENGTH_BYTES + frame.len());
    bytes.extend_from_slice(&(frame.len() as u32).to_be_bytes());
    bytes.extend_from_slice(frame);
    stream.write_all(&bytes).await?;
    stream.flush().await
}

async fn read_frame<S: AsyncRead + Unpin>(
    stream: &mut S,
    max: usize,
) -> Result<Vec<u8>, HandshakeError> {
    let mut length = [0; LENGTH_BYTES];
    stream.read_exact(&mut length).await?;
    let length =
        frame_length(length, max).map_err(|Malformed(why)| HandshakeError::Malformed(why))?;
    let mut frame = vec![0; length];
    stream.read_exact(&mut frame).await?;
    Ok(frame)
}

fn frame_length(length: [u8; LENGTH_BYTES], max: usize) -> Result<usize, Malformed> {
    let length = u32::from_be_bytes(length) as usize;
    if length <= max { Ok(length) } else { Err(Malformed("the frame is too long")) }
}

#[cfg(test)]
mod tests;

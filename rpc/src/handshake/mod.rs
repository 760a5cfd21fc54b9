//! The handshake: the first frame in each direction of a connection.
//!
//! The dialler sends a [`Hello`], the other side an [`Answer`]; then tarpc begins. Both are frames
//! of their own: a length of four bytes, big-endian, and that many bytes, at most [`MAX_FRAME`].
//! The layout is fixed by hand and does not change with the formats of records and messages, for it
//! is what chooses them:
//!
//! | hello | bytes |
//! | --- | --- |
//! | magic | 4: `CWHL` |
//! | kind | 1: 1 peer, 2 client, 3 founder, 4 inquiry |
//! | cluster | 8, big-endian; 0 from a client that does not know it |
//! | node | 8, big-endian: the dialling node; 0 from a client; of a founder see below |
//! | oldest and newest format | 1 and 1 |
//! | address | 2 (length, big-endian) and UTF-8: the dialler's own address; empty from a client |
//! | layout | 16, big-endian: the hash of the cluster file's first layout; 0 if none |
//! | runs | 1 (their number) and 24 each: [`Past`], oldest first |
//!
//! A run is its start, incarnation and commits, eight bytes each and big-endian. In place of a node
//! a founder sends 1 if silent seeds do not matter, else 0.
//!
//! Bytes that follow are ignored, so that a later build can add fields. A proxy between nodes reads
//! the hello with [`first_frame`] and [`Hello::decode`], learns who dials, and passes on what it
//! read.

mod encoding;

use std::{io, time::Duration};

use cartwheel_protocol::{
    format::{DisjointFormats, Formats},
    id::{ClusterId, NodeId},
    layout::LayoutHash,
    membership::{Past, Run, Sighting, Testimony},
};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    time::timeout,
};

/// The first bytes of a hello.
pub const MAGIC: [u8; 4] = *b"CWHL";
/// The bytes of the length before each frame.
pub const LENGTH_BYTES: usize = 4;
/// The longest frame of a handshake, without its length.
pub const MAX_FRAME: usize = 1_024;

/// The dialler's frame: who it is and which formats it speaks.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Hello {
    /// Whether it is a peer or a client.
    pub kind: Kind,
    /// The dialler's cluster; `None` from a client that does not know it.
    pub cluster: Option<ClusterId>,
    /// The formats that the dialler speaks.
    pub formats: Formats,
    /// The first layout, as the dialler's cluster file describes it; `None` from clients, and from
    /// nodes without such a file.
    pub layout: Option<LayoutHash>,
}

/// The purpose of a connection.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Kind {
    /// A node that sends messages.
    Peer {
        /// The node's id.
        node: NodeId,
        /// The address under which others reach it.
        address: String,
        /// The runs of its store, this one included.
        past: Past,
    },
    /// A node that is about to run, and asks what is known of it. The connection ends with the
    /// answer.
    Inquiry {
        /// The node's id.
        node: NodeId,
        /// The address under which others will reach it.
        address: String,
        /// The runs of its store, and the one that is to begin.
        past: Past,
    },
    /// A client that makes requests.
    Client,
    /// An operator who has a node without a cluster found one.
    Bootstrap {
        /// Whether the node does so although some of its seeds do not answer.
        despite_silence: bool,
    },
}

/// The answer to a hello.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Answer {
    /// The connection may be used.
    Welcome(Welcome),
    /// The connection is closed.
    Refused(Refused),
    /// The answer to an inquiry, from a node of this cluster. The connection is closed. The address
    /// where the node was asked is for the asker to fill in.
    Testimony(ClusterId, Testimony),
}

/// An accepted hello.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Welcome {
    /// The cluster of the node that answers.
    pub cluster: ClusterId,
    /// The node that answers.
    pub node: NodeId,
    /// The format of all frames that follow.
    pub format: u8,
    /// The run of the node that answers.
    pub run: Run,
}

/// Why a connection was refused. It is closed after that.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum Refused {
    /// The dialler belongs to another cluster.
    #[error("this node is of cluster {ours}, the dialler of {theirs}")]
    WrongCluster {
        /// The cluster of the node that answers.
        ours: ClusterId,
        /// The one in the hello.
        theirs: ClusterId,
    },
    /// The dialler's cluster file describes another first layout: one of the two was edited.
    #[error(
        "this node's first layout is {ours}, the dialler's {}: their cluster files differ",
        theirs.map_or_else(|| "none".to_owned(), |layout| layout.to_string())
    )]
    OtherLayout {
        /// The first layout of the node that answers.
        ours: LayoutHash,
        /// The one in the hello.
        theirs: Option<LayoutHash>,
    },
    /// The two sides have no format in common.
    #[error(transparent)]
    Formats(#[from] DisjointFormats),
    /// The node has as many connections as it takes.
    #[error("the node has as many connections as it takes: {0}")]
    TooManyConnections(u32),
    /// The node belongs to no cluster yet.
    #[error("{why}")]
    NoCluster {
        /// The node that answers.
        node: NodeId,
        /// Whether it is about to found a cluster.
        is_bootstrapping: bool,
        /// For what it waits, or why it founds none.
        why: String,
    },
    /// The node belongs to a cluster, so it founds none.
    #[error("node {node} is of cluster {cluster} already; nothing was founded")]
    HasCluster {
        /// Its cluster.
        cluster: ClusterId,
        /// The node that answers.
        node: NodeId,
    },
    /// The dialling node's store lacks what another run of that node had made durable (I3).
    #[error("the store is behind what is known of it: {0}")]
    Behind(Sighting),
    /// The node that answers is about to run, and serves nobody yet.
    #[error("node {0} does not serve yet")]
    NotServing(NodeId),
    /// The node takes TLS alone, and the dialler has begun without.
    #[error("the node takes connections with TLS alone: name a folder with certificates")]
    NeedsTls,
    /// The dialler's certificate does not allow what it wants.
    #[error("that needs a certificate for {0}")]
    Forbidden(String),
}

/// Why a handshake failed.
#[derive(Debug, thiserror::Error)]
pub enum HandshakeError {
    /// The connection broke.
    #[error("the connection broke in the handshake: {0}")]
    Io(#[from] io::Error),
    /// The other side sent no frame in time.
    #[error("no handshake within {0:?}")]
    Timeout(Duration),
    /// The bytes are no handshake.
    #[error("not a handshake of ours: {0}")]
    Malformed(&'static str),
    /// The other side refused.
    #[error("refused: {0}")]
    Refused(#[from] Refused),
    /// An older run of the node answers than the last that is known.
    #[error("an older run of {0} answers there")]
    OlderRun(NodeId),
    /// Another node answers at that address than the layout lists there.
    #[error("node {found} answers where {expected} should be")]
    WrongNode {
        /// The node that was dialled.
        expected: NodeId,
        /// The node that answered.
        found: NodeId,
    },
}

/// Bytes that are no valid frame, with the reason.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
#[error("{0}")]
pub struct Malformed(pub &'static str);

/// Returns the frame at the start of `bytes`, without its length; `None` if more bytes are needed.
/// What follows the frame is tarpc's.
pub fn first_frame(bytes: &[u8]) -> Result<Option<&[u8]>, Malformed> {
    let Some((length, rest)) = bytes.split_first_chunk::<LENGTH_BYTES>() else {
        return Ok(None);
    };
    let length = frame_length(*length)?;
    Ok(rest.get(..length))
}

/// Sends a hello and waits for the answer. The deadline covers both.
pub async fn greet<S: AsyncRead + AsyncWrite + Unpin>(
    stream: &mut S,
    hello: &Hello,
    deadline: Duration,
) -> Result<Welcome, HandshakeError> {
    match exchange(stream, hello, deadline).await? {
        Answer::Testimony(..) => Err(HandshakeError::Malformed("it answers another question")),
        Answer::Welcome(welcome) => {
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
        Answer::Refused(refused) => Err(refused.into()),
    }
}

/// Asks what a node knows of the one that sends this [inquiry](Kind::Inquiry). The deadline covers
/// question and answer.
pub async fn inquire<S: AsyncRead + AsyncWrite + Unpin>(
    stream: &mut S,
    inquiry: &Hello,
    deadline: Duration,
) -> Result<Testimony, HandshakeError> {
    match exchange(stream, inquiry, deadline).await? {
        Answer::Testimony(ours, testimony) => match inquiry.cluster {
            Some(theirs) if theirs != ours => Err(Refused::WrongCluster { ours, theirs }.into()),
            Some(_) | None => Ok(testimony),
        },
        Answer::Refused(refused) => Err(refused.into()),
        Answer::Welcome(_) => Err(HandshakeError::Malformed("it answers another question")),
    }
}

/// Sends a hello and reads the answer to it. The deadline covers both.
async fn exchange<S: AsyncRead + AsyncWrite + Unpin>(
    stream: &mut S,
    hello: &Hello,
    deadline: Duration,
) -> Result<Answer, HandshakeError> {
    let exchange = async {
        write_frame(stream, &hello.encode()).await?;
        let frame = read_frame(stream).await?;
        Answer::decode(&frame).map_err(|Malformed(why)| HandshakeError::Malformed(why))
    };
    timeout(deadline, exchange).await.map_err(|_| HandshakeError::Timeout(deadline))?
}

/// Waits for a hello and answers as `admit` decides: with a testimony and nothing more where that
/// is asked for. The dialler has been told of a refusal when this returns it.
pub async fn receive<S: AsyncRead + AsyncWrite + Unpin>(
    stream: &mut S,
    deadline: Duration,
    admit: impl FnOnce(&Hello) -> Answer,
) -> Result<(Hello, Option<Welcome>), HandshakeError> {
    let exchange = async {
        let hello = read_hello(stream).await?;
        let decided = admit(&hello);
        answer(stream, &decided).await?;
        match decided {
            Answer::Welcome(welcome) => Ok((hello, Some(welcome))),
            Answer::Testimony(..) => Ok((hello, None)),
            Answer::Refused(refused) => Err(refused.into()),
        }
    };
    timeout(deadline, exchange).await.map_err(|_| HandshakeError::Timeout(deadline))?
}

/// Waits for a hello, without a deadline of its own; see [`receive`].
pub async fn read_hello<S: AsyncRead + Unpin>(stream: &mut S) -> Result<Hello, HandshakeError> {
    let frame = read_frame(stream).await?;
    Hello::decode(&frame).map_err(|Malformed(why)| HandshakeError::Malformed(why))
}

/// Sends the answer to a hello.
pub async fn answer<S: AsyncWrite + Unpin>(stream: &mut S, answer: &Answer) -> io::Result<()> {
    write_frame(stream, &answer.encode()).await
}

async fn write_frame<S: AsyncWrite + Unpin>(stream: &mut S, frame: &[u8]) -> io::Result<()> {
    let mut bytes = Vec::with_capacity(LENGTH_BYTES + frame.len());
    bytes.extend_from_slice(&(frame.len() as u32).to_be_bytes());
    bytes.extend_from_slice(frame);
    stream.write_all(&bytes).await?;
    stream.flush().await
}

async fn read_frame<S: AsyncRead + Unpin>(stream: &mut S) -> Result<Vec<u8>, HandshakeError> {
    let mut length = [0; LENGTH_BYTES];
    stream.read_exact(&mut length).await?;
    let length = frame_length(length).map_err(|Malformed(why)| HandshakeError::Malformed(why))?;
    let mut frame = vec![0; length];
    stream.read_exact(&mut frame).await?;
    Ok(frame)
}

fn frame_length(length: [u8; LENGTH_BYTES]) -> Result<usize, Malformed> {
    let length = u32::from_be_bytes(length) as usize;
    if length <= MAX_FRAME { Ok(length) } else { Err(Malformed("the frame is too long")) }
}

#[cfg(test)]
mod tests;

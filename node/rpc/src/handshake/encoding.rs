//! Encoding of the handshake's frames, by hand: it is the same in all builds.

use std::time::Duration;

use cartwheel_protocol::{
    id::{ClusterId, Incarnation, NodeId},
    membership::{
        IdentityResponse, IncarnationHistory, LastSeenIncarnation, Run, bootstrap::BootstrapId,
    },
    wire_version::{DisjointFormats, Formats},
};
use serde::{Serialize, de::DeserializeOwned};

use super::{Hello, HelloResponse, Kind, MAGIC, MAX_HELLO, Malformed, Refused, Welcome};

/// The bytes of one run.
const RUN_BYTES: usize = 24;
/// The longest address that a frame carries, in bytes.
const MAX_ADDRESS: usize = 320;
/// The longest reason that a frame carries, in bytes.
const MAX_REASON: usize = MAX_HELLO / 2;

const PEER: u8 = 1;
const CLIENT: u8 = 2;
const BOOTSTRAP: u8 = 3;
const IDENTITY_QUERY: u8 = 4;
const PROBE: u8 = 5;
const WELCOME: u8 = 0;
const WRONG_CLUSTER: u8 = 1;
const DISJOINT_FORMATS: u8 = 2;
const TOO_MANY_CONNECTIONS: u8 = 3;
const WAITING: u8 = 4;
const NO_CLUSTER: u8 = 5;
const HAS_CLUSTER: u8 = 6;
const IDENTITY_RESPONSE: u8 = 7;
const BEHIND: u8 = 8;
const NOT_SERVING: u8 = 9;
const NEEDS_TLS: u8 = 10;
const FORBIDDEN: u8 = 11;
const INVALID_LAYOUT: u8 = 12;

impl Hello {
    /// Encodes the frame, without its length.
    pub fn encode(&self) -> Vec<u8> {
        let (kind, node, address, runs) = match &self.kind {
            Kind::Peer { node, address, past } => (PEER, node.0, address.as_str(), past.runs()),
            Kind::IdentityQuery { node, address, past } => {
                (IDENTITY_QUERY, node.0, address.as_str(), past.runs())
            }
            Kind::Client { origin } => (CLIENT, 0, origin.as_deref().unwrap_or_default(), &[][..]),
            Kind::Bootstrap { id, .. } => (BOOTSTRAP, id.0, "", &[][..]),
            Kind::Probe { address, wants_contacts } => {
                (PROBE, u64::from(*wants_contacts), address.as_str(), &[][..])
            }
        };
        let mut bytes = Vec::with_capacity(64 + address.len() + RUN_BYTES * runs.len());
        bytes.extend_from_slice(&MAGIC);
        bytes.push(kind);
        bytes.extend_from_slice(&self.cluster.map_or(0, |cluster| cluster.0).to_be_bytes());
        bytes.extend_from_slice(&node.to_be_bytes());
        bytes.extend_from_slice(&[self.formats.oldest, self.formats.newest]);
        write_text(&mut bytes, address, MAX_ADDRESS);
        bytes.push(runs.len() as u8);
        runs.iter().for_each(|run| write_run(&mut bytes, run));
        if let Kind::Bootstrap { cluster, caller_wait, .. } = &self.kind {
            write_value(&mut bytes, cluster);
            if !caller_wait.is_zero() {
                write_value(&mut bytes, caller_wait);
            }
        }
        bytes
    }

    /// Decodes the bytes that [`Hello::encode`] returns.
    pub fn decode(bytes: &[u8]) -> Result<Self, Malformed> {
        let mut rest = Reader(bytes);
        if rest.take::<4>()? != MAGIC {
            return Err(Malformed("it does not begin with CWHL"));
        }
        let [kind] = rest.take()?;
        let cluster = u64::from_be_bytes(rest.take()?);
        let node = NodeId(u64::from_be_bytes(rest.take()?));
        let formats = rest.formats()?;
        let address = rest.text()?.to_owned();
        let past = rest.past()?;
        let kind = match kind {
            PEER => Kind::Peer { node, address, past },
            IDENTITY_QUERY => Kind::IdentityQuery { node, address, past },
            CLIENT => Kind::Client { origin: (!address.is_empty()).then_some(address) },
            BOOTSTRAP => Kind::Bootstrap {
                id: BootstrapId(node.0),
                cluster: rest.value()?,
                caller_wait: if rest.0.is_empty() { Duration::ZERO } else { rest.value()? },
            },
            PROBE => Kind::Probe { address, wants_contacts: node.0 != 0 },
            _ => return Err(Malformed("it is neither of a peer nor of a client")),
        };
        Ok(Self { kind, cluster: (cluster != 0).then_some(ClusterId(cluster)), formats })
    }
}

impl HelloResponse {
    /// Encodes the frame, without its length.
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(32);
        match self {
            Self::Welcome(Welcome { cluster, node, format, run }) => {
                bytes.push(WELCOME);
                bytes.extend_from_slice(&cluster.0.to_be_bytes());
                bytes.extend_from_slice(&node.0.to_be_bytes());
                bytes.push(*format);
                write_run(&mut bytes, run);
            }
            Self::IdentityResponse(cluster, IdentityResponse { from, waits, knows }) => {
                bytes.push(IDENTITY_RESPONSE);
                bytes.extend_from_slice(&cluster.0.to_be_bytes());
                write_last_seen(&mut bytes, from);
                bytes.push(u8::from(*waits));
                bytes.push(u8::from(knows.is_some()));
                knows.iter().for_each(|known| write_last_seen(&mut bytes, known));
            }
            Self::Refused(Refused::Behind(known)) => {
                bytes.push(BEHIND);
                write_last_seen(&mut bytes, known);
            }
            Self::Refused(Refused::NotServing(node)) => {
                bytes.push(NOT_SERVING);
                bytes.extend_from_slice(&node.0.to_be_bytes());
            }
            Self::Refused(Refused::NeedsTls) => bytes.push(NEEDS_TLS),
            Self::Refused(Refused::Forbidden(name)) => {
                bytes.push(FORBIDDEN);
                write_text(&mut bytes, name, MAX_REASON);
            }
            Self::Refused(Refused::WrongCluster { ours, theirs }) => {
                bytes.push(WRONG_CLUSTER);
                bytes.extend_from_slice(&ours.0.to_be_bytes());
                bytes.extend_from_slice(&theirs.0.to_be_bytes());
            }
            Self::Refused(Refused::Formats(DisjointFormats { ours, theirs })) => {
                bytes.push(DISJOINT_FORMATS);
                bytes.extend_from_slice(&[ours.oldest, ours.newest, theirs.oldest, theirs.newest]);
            }
            Self::Refused(Refused::Waiting(node)) => {
                bytes.push(WAITING);
                write_value(&mut bytes, node);
            }
            Self::Refused(Refused::InvalidLayout(why)) => {
                bytes.push(INVALID_LAYOUT);
                write_text(&mut bytes, why, MAX_REASON);
            }
            Self::Refused(Refused::TooManyConnections(most)) => {
                bytes.push(TOO_MANY_CONNECTIONS);
                bytes.extend_from_slice(&most.to_be_bytes());
            }
            Self::Refused(Refused::NoCluster { node, why }) => {
                bytes.push(NO_CLUSTER);
                bytes.extend_from_slice(&node.0.to_be_bytes());
                write_text(&mut bytes, why, MAX_REASON);
            }
            Self::Refused(Refused::HasCluster { cluster, node }) => {
                bytes.push(HAS_CLUSTER);
                bytes.extend_from_slice(&cluster.0.to_be_bytes());
                bytes.extend_from_slice(&node.0.to_be_bytes());
            }
        }
        bytes
    }

    /// Decodes the bytes that [`HelloResponse::encode`] returns.
    pub fn decode(bytes: &[u8]) -> Result<Self, Malformed> {
        let mut rest = Reader(bytes);
        let [kind] = rest.take()?;
        Ok(match kind {
            WELCOME => {
                let cluster = ClusterId(u64::from_be_bytes(rest.take()?));
                let node = NodeId(u64::from_be_bytes(rest.take()?));
                let [format] = rest.take()?;
                let run = rest.run()?;
                Self::Welcome(Welcome { cluster, node, format, run })
            }
            IDENTITY_RESPONSE => {
                let cluster = ClusterId(u64::from_be_bytes(rest.take()?));
                let from = rest.last_seen()?;
                let [waits, knows] = rest.take()?;
                let knows = if knows == 0 { None } else { Some(rest.last_seen()?) };
                Self::IdentityResponse(cluster, IdentityResponse { from, waits: waits != 0, knows })
            }
            BEHIND => Self::Refused(Refused::Behind(rest.last_seen()?)),
            NOT_SERVING => {
                Self::Refused(Refused::NotServing(NodeId(u64::from_be_bytes(rest.take()?))))
            }
            NEEDS_TLS => Self::Refused(Refused::NeedsTls),
            FORBIDDEN => Self::Refused(Refused::Forbidden(rest.text()?.to_owned())),
            WRONG_CLUSTER => {
                let ours = ClusterId(u64::from_be_bytes(rest.take()?));
                let theirs = ClusterId(u64::from_be_bytes(rest.take()?));
                Self::Refused(Refused::WrongCluster { ours, theirs })
            }
            DISJOINT_FORMATS => {
                let ours = rest.formats()?;
                let theirs = rest.formats()?;
                Self::Refused(Refused::Formats(DisjointFormats { ours, theirs }))
            }
            WAITING => Self::Refused(Refused::Waiting(rest.value()?)),
            INVALID_LAYOUT => Self::Refused(Refused::InvalidLayout(rest.text()?.to_owned())),
            TOO_MANY_CONNECTIONS => {
                Self::Refused(Refused::TooManyConnections(u32::from_be_bytes(rest.take()?)))
            }
            NO_CLUSTER => {
                let node = NodeId(u64::from_be_bytes(rest.take()?));
                let why = rest.text()?.to_owned();
                Self::Refused(Refused::NoCluster { node, why })
            }
            HAS_CLUSTER => {
                let cluster = ClusterId(u64::from_be_bytes(rest.take()?));
                let node = NodeId(u64::from_be_bytes(rest.take()?));
                Self::Refused(Refused::HasCluster { cluster, node })
            }
            _ => return Err(Malformed("it is no answer to a hello")),
        })
    }
}

/// Writes a value in postcard. Only the nodes of a new cluster and `init` exchange such values.
fn write_value(bytes: &mut Vec<u8>, value: &impl Serialize) {
    postcard::to_extend(value, bytes).expect("a value of known length can be written to a vector");
}

fn write_run(bytes: &mut Vec<u8>, run: &Run) {
    for number in [run.start, run.incarnation.0, run.commits] {
        bytes.extend_from_slice(&number.to_be_bytes());
    }
}

fn write_last_seen(
    bytes: &mut Vec<u8>,
    LastSeenIncarnation { node, run, address }: &LastSeenIncarnation,
) {
    bytes.extend_from_slice(&node.0.to_be_bytes());
    write_run(bytes, run);
    write_text(bytes, address, MAX_ADDRESS);
}

/// Writes a text, cut to this number of bytes, after its length.
fn write_text(bytes: &mut Vec<u8>, text: &str, longest: usize) {
    let text = beginning(text, longest).as_bytes();
    bytes.extend_from_slice(&(text.len() as u16).to_be_bytes());
    bytes.extend_from_slice(text);
}

/// The longest beginning of a text that has at most this number of bytes.
fn beginning(text: &str, bytes: usize) -> &str {
    &text[..text.floor_char_boundary(bytes)]
}

struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    fn text(&mut self) -> Result<&'a str, Malformed> {
        let len = u16::from_be_bytes(self.take()?);
        let (text, rest) =
            self.0.split_at_checked(len.into()).ok_or(Malformed("it is cut short"))?;
        self.0 = rest;
        str::from_utf8(text).map_err(|_| Malformed("a text is not UTF-8"))
    }

    fn run(&mut self) -> Result<Run, Malformed> {
        let start = u64::from_be_bytes(self.take()?);
        let incarnation = Incarnation(u64::from_be_bytes(self.take()?));
        Ok(Run { start, incarnation, commits: u64::from_be_bytes(self.take()?) })
    }

    fn last_seen(&mut self) -> Result<LastSeenIncarnation, Malformed> {
        let node = NodeId(u64::from_be_bytes(self.take()?));
        Ok(LastSeenIncarnation { node, run: self.run()?, address: self.text()?.into() })
    }

    fn past(&mut self) -> Result<IncarnationHistory, Malformed> {
        let [count] = self.take()?;
        let runs = (0..count).map(|_| self.run()).collect::<Result<_, _>>()?;
        IncarnationHistory::new(runs).ok_or(Malformed("its runs are too many or not in order"))
    }

    fn take<const N: usize>(&mut self) -> Result<[u8; N], Malformed> {
        let (taken, rest) = self.0.split_first_chunk().ok_or(Malformed("it is cut short"))?;
        self.0 = rest;
        Ok(*taken)
    }

    fn value<T: DeserializeOwned>(&mut self) -> Result<T, Malformed> {
        let decoded = postcard::take_from_bytes(self.0);
        let (value, rest) = decoded.map_err(|_| Malformed("its bootstrap data is invalid"))?;
        self.0 = rest;
        Ok(value)
    }

    fn formats(&mut self) -> Result<Formats, Malformed> {
        let [oldest, newest] = self.take()?;
        if oldest <= newest {
            Ok(Formats { oldest, newest })
        } else {
            Err(Malformed("the oldest format is above the newest"))
        }
    }
}

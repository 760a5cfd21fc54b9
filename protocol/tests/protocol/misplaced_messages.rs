//! Invalid peer messages: a key in the wrong partition, because the peer has a different partition
//! count, or a key that exceeds the length limit. The receiver must ignore them and not panic.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use cartwheel_protocol::{
    Config, Effect, Effects, Input, Message, Replica, format,
    id::{ClusterId, Incarnation, NodeId},
    key::RecordKey,
    limits::MAX_KEY,
    record::{Record, Storage},
    request::{Operation, Request},
    view::View,
};
use cartwheel_simulator::scripted::{Flight, Replicas, Setup};

use crate::support::{
    layouts::view,
    requests::{key, put, sloppy},
};

type Disk = BTreeMap<RecordKey, Record>;

const NODES: [u64; 3] = [1, 2, 3];

/// A message from n1 and its receiver.
struct Sent {
    to: NodeId,
    message: Message,
}

/// The result of delivering a message.
struct Received {
    effects: Effects,
    /// The number of records that the receiver stores afterwards.
    stored: usize,
}

fn start(id: u64, view: &Arc<View>, disk: &mut Disk) -> Replica {
    let mut replica = Replica::new(NodeId(id), Incarnation(id), Config::new(ClusterId(7)));
    replica.step(disk, Input::View(view.clone()), &mut Effects::new());
    replica
}

/// Coordinates a request at n1 in `view`, and returns the messages sent.
fn coordinate(view: &Arc<View>, request: Request) -> Vec<Sent> {
    let mut disk = Disk::default();
    let mut effects = Effects::new();
    let request = Input::Request { number: 1, request };
    start(1, view, &mut disk).step(&mut disk, request, &mut effects);
    let sent = effects.into_iter().filter_map(|effect| {
        let Effect::Send { to, message } = effect else { return None };
        Some(Sent { to, message })
    });
    sent.collect()
}

/// Delivers a message to a new, empty replica in `view`.
fn receive(view: &Arc<View>, Sent { to, message }: Sent) -> Received {
    let mut disk = Disk::default();
    let mut effects = Effects::new();
    let input = Input::Message { from: NodeId(1), message };
    start(to.0, view, &mut disk).step(&mut disk, input, &mut effects);
    let first = RecordKey::start_of(view.partitions().iter().next().expect("a partition"));
    Received { effects, stored: disk.scan(&first, None, 10).len() }
}

#[test]
fn message_with_key_in_wrong_partition_is_ignored() {
    let few = view(NODES, 2);
    let many = view(NODES, 4);
    let mut ignored = BTreeSet::new();
    for number in 0..64 {
        let key = key("default", format!("k{number}"));
        let agree = many.partitions().of(&key) == few.partitions().of(&key);
        for operation in [put(1, *b"v"), Operation::Get] {
            let is_read = operation.is_read();
            for sent in coordinate(&many, sloppy(key.clone(), operation)) {
                let partition = sent.message.partition();
                let Received { effects, stored } = receive(&few, sent);
                assert_eq!(effects.is_empty(), !agree, "{effects:?}");
                assert_eq!(stored, usize::from(agree && !is_read), "k{number}");
                if !agree {
                    ignored.insert((partition, is_read));
                }
            }
        }
    }
    // Some of the messages are about partitions that the receiver does not have at all.
    assert!(ignored.iter().any(|(partition, _)| partition.0 >= 2), "{ignored:?}");
}

#[test]
fn message_with_oversized_key_is_ignored() {
    let mut cluster = Replicas::new(&Setup::default());
    let name = vec![b'k'; MAX_KEY];
    cluster.request(NodeId(1), sloppy(key("default", &name), put(1, *b"v")));
    let flight = cluster.net.iter().find(|flight| flight.to == NodeId(2)).expect("a put").clone();
    // Forge a key name that is one byte too long. Its length prefix is a two-byte varint.
    let encoded_name = |length: usize| {
        let prefix = [(length & 0x7f | 0x80) as u8, (length >> 7) as u8];
        [&prefix[..], &vec![b'k'; length]].concat()
    };
    let bytes = format::encode_message(&flight.message);
    let longest = encoded_name(name.len());
    let at = bytes.windows(longest.len()).position(|window| *window == longest);
    let at = at.expect("the message contains the name");
    let end = at + longest.len();
    let forged = [&bytes[..at], &encoded_name(name.len() + 1), &bytes[end..]].concat();
    let message = format::decode_message(&forged).expect("a message");
    assert_eq!(message.partition(), flight.message.partition());

    assert_eq!(cluster.deliver(Flight { message, ..flight.clone() }), []);
    assert_ne!(cluster.deliver(flight), [], "a key of maximum length is accepted");
    assert_eq!(cluster.records(NodeId(2)), 1);
}

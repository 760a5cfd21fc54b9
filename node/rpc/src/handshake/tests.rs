//! Tests of the handshake's frames and of its exchange.

use std::assert_matches;

use cartwheel_protocol::{
    bucket::{Bucket, Spread},
    id::{Incarnation, Zone},
    ring::Member,
};

use super::*;

const FORMATS: Formats = Formats { oldest: 1, newest: 3 };

fn run(start: u64) -> Run {
    Run { start, incarnation: Incarnation(0xa), commits: 0xb }
}

fn hellos() -> [Hello; 6] {
    let past = IncarnationHistory::new(vec![run(1), run(2)]).expect("in order");
    let node = NodeId(7);
    let address = "127.0.0.1:7400".to_owned();
    let peer = Kind::Peer { node, address: address.clone(), past: past.clone() };
    let query = Kind::IdentityQuery { node, address: address.clone(), past };
    let inside_node = Kind::Client { origin: Some(address.clone()) };
    let probe = Kind::Probe { address, wants_contacts: true };
    let cluster = Some(ClusterId(0xc0ffee));
    [
        Hello { kind: peer, cluster, formats: FORMATS },
        Hello { kind: Kind::Client { origin: None }, cluster: None, formats: FORMATS },
        Hello { kind: query, cluster, formats: FORMATS },
        Hello { kind: probe, cluster: None, formats: FORMATS },
        bootstrap(Bucket::built_in()),
        Hello { kind: inside_node, cluster, formats: FORMATS },
    ]
}

fn bootstrap(buckets: Vec<Bucket>) -> Hello {
    let cluster = NewCluster { spread: Some(Spread::Zone), buckets, ..NewCluster::default() };
    let kind = Kind::Bootstrap { id: BootstrapId(5), cluster, caller_wait: Duration::ZERO };
    Hello { kind, cluster: None, formats: FORMATS }
}

fn waiting(contacts: Vec<String>) -> HelloResponse {
    let member = Member {
        id: NodeId(9),
        name: "n9".into(),
        address: "host:9".into(),
        zone: Zone("east".into()),
        weight: 2,
    };
    let node =
        WaitingNode { member, joins: true, has_zone: true, is_bootstrapping: true, contacts };
    HelloResponse::Refused(Refused::Waiting(Box::new(node)))
}

fn no_cluster(why: &str) -> HelloResponse {
    let node = NodeId(9);
    let why = why.to_owned();
    HelloResponse::Refused(Refused::NoCluster { node, why })
}

fn responses() -> [HelloResponse; 12] {
    let ours = ClusterId(1);
    let theirs = ClusterId(2);
    let other = Formats { oldest: 4, newest: 4 };
    let known = LastSeenIncarnation { node: NodeId(7), run: run(3), address: "høst:1".into() };
    let identity_response = IdentityResponse { from: known.clone(), waits: true, knows: None };
    [
        HelloResponse::Welcome(Welcome { cluster: ours, node: NodeId(9), format: 1, run: run(4) }),
        HelloResponse::Refused(Refused::WrongCluster { ours, theirs }),
        HelloResponse::Refused(Refused::Formats(DisjointFormats { ours: FORMATS, theirs: other })),
        HelloResponse::Refused(Refused::TooManyConnections(5)),
        waiting(vec!["host:1".to_owned()]),
        HelloResponse::Refused(Refused::InvalidLayout("no zones".to_owned())),
        no_cluster("it waits"),
        HelloResponse::Refused(Refused::HasCluster { cluster: ours, node: NodeId(9) }),
        HelloResponse::Refused(Refused::Behind(known.clone())),
        HelloResponse::Refused(Refused::NotServing(NodeId(9))),
        HelloResponse::IdentityResponse(ours, identity_response.clone()),
        HelloResponse::IdentityResponse(
            ours,
            IdentityResponse { knows: Some(known), waits: false, ..identity_response },
        ),
    ]
}

#[test]
fn both_frames_round_trip_and_no_prefix_is_taken() {
    for hello in hellos() {
        let bytes = hello.encode();
        assert_eq!(Hello::decode(&bytes).as_ref(), Ok(&hello));
        assert!((0..bytes.len()).all(|len| Hello::decode(&bytes[..len]).is_err()));
    }
    for response in responses() {
        let bytes = response.encode();
        assert_eq!(HelloResponse::decode(&bytes).as_ref(), Ok(&response));
        assert!((0..bytes.len()).all(|len| HelloResponse::decode(&bytes[..len]).is_err()));
    }
}

#[test]
fn wait_of_a_bootstrap_request_is_a_trailing_field() {
    let without = bootstrap(Vec::new());
    let mut with = without.clone();
    let Kind::Bootstrap { caller_wait, .. } = &mut with.kind else { unreachable!() };
    *caller_wait = Duration::from_secs(7);
    assert!(with.encode().starts_with(&without.encode()));
    assert_eq!(Hello::decode(&with.encode()), Ok(with));
}

#[test]
fn the_bytes_of_a_hello_are_fixed() {
    let mut expected = b"CWHL\x01".to_vec();
    expected.extend([0, 0, 0, 0, 0, 0xc0, 0xff, 0xee]);
    expected.extend([0, 0, 0, 0, 0, 0, 0, 7, 1, 3, 0, 14]);
    expected.extend(b"127.0.0.1:7400");
    expected.push(2);
    for start in [1, 2] {
        expected.extend([0, 0, 0, 0, 0, 0, 0, start, 0, 0, 0, 0, 0, 0, 0, 0xa]);
        expected.extend([0, 0, 0, 0, 0, 0, 0, 0xb]);
    }
    assert_eq!(hellos()[0].encode(), expected);
    expected.extend(b"what a later build adds");
    assert_eq!(Hello::decode(&expected), Ok(hellos()[0].clone()));
}

#[test]
fn a_proxy_reads_the_first_frame_and_keeps_the_rest() {
    let hello = hellos()[0].encode();
    let mut bytes = (hello.len() as u32).to_be_bytes().to_vec();
    bytes.extend(&hello);
    for len in 0..bytes.len() {
        assert_eq!(first_frame(&bytes[..len]), Ok(None));
    }
    bytes.extend(b"tarpc");
    assert_eq!(first_frame(&bytes), Ok(Some(&hello[..])));
    assert_eq!(first_frame(b"GET / HTTP/1.1"), Err(Malformed("the frame is too long")));
}

#[test]
fn foreign_protocols_are_reported() {
    let mut bytes = hellos()[0].encode();
    bytes[4] = 9;
    assert_eq!(Hello::decode(&bytes), Err(Malformed("it is neither of a peer nor of a client")));
    bytes[0] = b'X';
    assert_eq!(Hello::decode(&bytes), Err(Malformed("it does not begin with CWHL")));
    assert_eq!(HelloResponse::decode(&[99]), Err(Malformed("it is no answer to a hello")));
}

#[tokio::test]
async fn silent_peer_times_out() {
    let (mut one, _other) = tokio::io::duplex(64);
    let deadline = Duration::from_millis(10);
    let refused = greet(&mut one, &hellos()[1], deadline).await;
    assert_matches!(refused, Err(HandshakeError::Timeout(_)));
}

#[tokio::test]
async fn a_refusal_reaches_the_dialler_with_both_sides_named() {
    let (mut one, mut other) = tokio::io::duplex(64);
    let deadline = Duration::from_secs(5);
    let HelloResponse::Refused(refusal) = responses()[2].clone() else {
        panic!("the third refuses")
    };
    let hello = hellos()[0].clone();
    let told = refusal.clone();
    let (dialler, acceptor) = tokio::join!(
        greet(&mut one, &hello, deadline),
        receive(&mut other, deadline, |_| HelloResponse::Refused(told))
    );
    assert!(acceptor.is_err());
    match dialler {
        Err(HandshakeError::Refused(heard)) => assert_eq!(heard, refusal),
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn response_may_exceed_the_limit_of_a_hello() {
    let (mut one, mut other) = tokio::io::duplex(64);
    let deadline = Duration::from_secs(60);
    let many_buckets = bootstrap(vec![Bucket::built_in(); MAX_HELLO].concat());
    let refused = greet(&mut one, &many_buckets, deadline).await;
    assert_matches!(refused, Err(HandshakeError::Malformed(_)));

    let many_contacts = waiting(vec!["host:1".to_owned(); 1_024]);
    let hello = hellos()[3].clone();
    let (heard, _) = tokio::join!(
        exchange(&mut one, &hello, deadline),
        receive(&mut other, deadline, |_| many_contacts.clone())
    );
    assert_eq!(heard.expect("a response"), many_contacts);
}

#[test]
fn a_long_reason_is_cut_between_two_characters() {
    let bytes = no_cluster(&"ü".repeat(MAX_HELLO)).encode();
    assert!(bytes.len() <= MAX_HELLO, "{}", bytes.len());
    let Ok(HelloResponse::Refused(Refused::NoCluster { why: heard, .. })) =
        HelloResponse::decode(&bytes)
    else {
        panic!("{bytes:?}")
    };
    assert!(heard.len() > MAX_HELLO / 4 && heard.chars().all(|c| c == 'ü'), "{heard}");
}

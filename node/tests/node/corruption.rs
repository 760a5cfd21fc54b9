//! Corrupt records: a read never reports them as absent, and the other owners repair them.

use bytes::Bytes;
use cartwheel_node::{
    EngineKind,
    engine::{Batch, Engine, SledEngine},
};
use cartwheel_protocol::request::{Refusal, Request, Response};

use crate::cluster::{Cluster, TIMEOUT, accept_loss, get, get_local, put};

const KEYS: usize = 100;

/// Corrupts every record of a stopped node, and returns how many there are.
fn corrupt_all(cluster: &Cluster, number: usize) -> usize {
    let path = cluster.configs[number].data.join("sled");
    let engine = SledEngine::open(&path).expect("the store of a node that has ended");
    let records = engine.scan(&[0x11], Some(&[0x12]), 10 * KEYS).expect("it can be listed");
    let mut batch = Batch::new();
    for (key, value) in &records {
        let mut bytes = value.clone().expect("it can be read").to_vec();
        bytes[0] ^= 0x40;
        batch.write(key.clone(), Some(Bytes::from(bytes)));
    }
    engine.commit(batch).expect("it commits");
    records.len()
}

fn strictly(request: Request) -> Request {
    Request { strict: true, ..request }
}

#[tokio::test]
async fn corrupt_records_are_repaired_from_other_replicas() {
    let mut cluster = Cluster::start(3, EngineKind::Sled).await;
    let client = cluster.client(0).await;
    let value = |number: usize| format!("v{number}").into_bytes();
    for number in 0..KEYS {
        let all = Request { quorum: Some(3), ..put(&format!("k{number}"), &value(number)) };
        client.write(&all).await;
    }
    let view = cluster.node(0).status().view;
    cluster.kill(2).await;
    assert_eq!(corrupt_all(&cluster, 2), KEYS);
    cluster.restart(2).await.expect("it starts");

    let corrupt = cluster.client(2).await;
    for number in 0..KEYS {
        let name = format!("k{number}");
        assert_eq!(corrupt.values(&strictly(get(&name))).await, [value(number)], "{name}");
        match corrupt.answer(&get_local(&name)).await {
            Response::Refused(Refusal::Corrupt) => {}
            Response::Held { object, .. } => assert_eq!(object.values().len(), 1, "{name}"),
            other @ (Response::Found { .. } | Response::Written { .. } | Response::Refused(_)) => {
                panic!("{name}: {other}")
            }
        }
    }
    let is_whole = |counts: &[(String, u64)]| {
        counts.iter().all(|(name, count)| name != "unrepaired" || *count == 0)
    };
    let began = std::time::Instant::now();
    for number in 0..KEYS {
        let name = format!("k{number}");
        while corrupt.answer(&get_local(&name)).await == Response::Refused(Refusal::Corrupt) {
            assert!(began.elapsed() < TIMEOUT, "{name} is not recovered within {TIMEOUT:?}");
            tokio::time::sleep(std::time::Duration::from_millis(5)).await;
        }
        assert_eq!(corrupt.values(&get_local(&name)).await, [value(number)], "{name}");
    }
    cluster.wait_for("nothing is left to recover", |status| is_whole(&status.counts)).await;
    assert_ne!(cluster.node(0).status().view, view, "the view was bumped");
}

#[tokio::test]
async fn record_lost_on_most_replicas_recovers_after_accept_loss() {
    let mut cluster = Cluster::start(3, EngineKind::Sled).await;
    let client = cluster.client(0).await;
    client.write(&Request { quorum: Some(3), ..put("k", b"v") }).await;
    let sound = Response::Refused(Refusal::NotCorrupt);
    assert_eq!(client.answer(&accept_loss("k")).await, sound);
    // Stop the intact owner too, or repair could fetch its copy as soon as the corruption is found.
    for number in 0..3 {
        cluster.kill(number).await;
    }
    for number in [1, 2] {
        assert_eq!(corrupt_all(&cluster, number), 1);
        cluster.restart(number).await.expect("it starts");
    }
    let corrupt = cluster.client(2).await;
    let marked = Response::Refused(Refusal::Corrupt);
    assert_eq!(corrupt.answer(&get_local("k")).await, marked);

    let impatient = Request { timeout_ms: 1_500, ..accept_loss("k") };
    let refused = corrupt.answer(&impatient).await;
    let Response::Refused(Refusal::OwnersSilent { answered, owners: 2 }) = refused else {
        panic!("{refused}");
    };
    assert!(answered < 2, "one owner is down");
    cluster.restart(0).await.expect("it starts");
    let accepted = corrupt.answer(&accept_loss("k")).await;
    let Response::Held { object, .. } = accepted else { panic!("{accepted}") };
    assert_eq!(object.values().len(), 1, "the third owner's value is kept");
    assert_eq!(corrupt.values(&get_local("k")).await, [b"v"]);
    let is_whole = |counts: &[(String, u64)]| {
        counts.iter().all(|(name, count)| name != "unrepaired" || *count == 0)
    };
    cluster.wait_for("the other owner recovers its copy", |status| is_whole(&status.counts)).await;
    assert_eq!(corrupt.values(&strictly(get("k"))).await, [b"v"]);
}

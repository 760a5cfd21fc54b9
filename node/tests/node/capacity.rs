//! The capacity check of layout changes (rule I8). A reserve larger than any disk stands in for a
//! full one.

use std::net::SocketAddr;

use cartwheel_client::{
    NodeId,
    members::{Command, NewChange, StageError},
};
use cartwheel_node::EngineKind;

use crate::{
    changes::{change, client, id, is_member},
    cluster::{Cluster, TIMEOUT, put},
    readiness::probe,
};

#[tokio::test]
async fn node_without_room_waits_to_join_and_blocks_no_other_change() {
    let mut cluster = Cluster::start(3, EngineKind::Fjall).await;
    let writer = cluster.client(0).await;
    for number in 0..32 {
        writer.write(&put(&format!("k{number}"), &[7; 1_000])).await;
    }
    let full = cluster
        .join_with("n4", &[0], |config| {
            config.free_space_reserve_mib = Some(1 << 30);
            config.http = Some(SocketAddr::from(([127, 0, 0, 1], 0)));
        })
        .await;
    let waits = "waits to join, because n4 receives about 1 MiB and needs";
    probe(cluster.node(full).http_address().expect("an HTTP port"), 503, waits).await;
    let problems = cluster.node(full).status().problems;
    assert!(problems.iter().any(|problem| problem.contains(waits)), "{problems:?}");

    let client = client(&cluster, &[0]).await;
    let roomy = cluster.join("n5", &[0]).await;
    is_member(&client, id(&cluster, roomy)).await;
    let members = client.members(TIMEOUT).await.expect("a response");
    assert!(!members.lists(id(&cluster, full)), "{members:?}");
    change(&client, Command::Weight(NodeId(id(&cluster, roomy)), 2)).await;

    cluster.kill(full).await;
    cluster.configs[full].free_space_reserve_mib = Some(0);
    cluster.restart(full).await.expect("the node starts");
    is_member(&client, id(&cluster, full)).await;
}

#[tokio::test]
async fn leave_without_room_is_refused_unless_it_is_forced() {
    let mut cluster = Cluster::start(4, EngineKind::Fjall).await;
    let writer = cluster.client(0).await;
    for number in 0..64 {
        writer.write(&put(&format!("k{number}"), &[7; 1_000])).await;
    }
    cluster.kill(1).await;
    let client = client(&cluster, &[0]).await;
    let leave = NewChange::of(Command::Leave(NodeId(id(&cluster, 3))));
    let refusal = async || {
        let staged = client.stage(vec![leave.clone()], false, TIMEOUT).await.expect("a response");
        let Err(StageError::Refused { why, preview }) = staged else { panic!("{staged:?}") };
        let lacking = preview.receivers.iter().filter(|receiver| !receiver.has_room());
        assert!(lacking.map(|receiver| &receiver.name).eq(["n2"]), "{preview:?}");
        why
    };
    let why = refusal().await;
    assert!(why.contains("the disk of n2 cannot be checked"), "{why}");

    cluster.configs[1].free_space_reserve_mib = Some(1 << 30);
    cluster.restart(1).await.expect("the node starts");
    let why = refusal().await;
    assert!(why.contains("n2 receives about 1 MiB and needs") && why.contains("--force"), "{why}");
    cluster.wait_for("nothing was staged", |status| status.view == "v1").await;

    let forced = NewChange { skips_disk_check: true, ..leave.clone() };
    client.stage(vec![forced], false, TIMEOUT).await.expect("a response").expect("it is staged");
    cluster.wait_for("the change begins", |status| status.view != "v1").await;
}

#[tokio::test]
async fn concurrent_plans_do_not_each_open_connections() {
    const PLANS: usize = 64;
    let mut cluster = Cluster::start(4, EngineKind::Fjall).await;
    let leave = NewChange::of(Command::Leave(NodeId(id(&cluster, 3))));
    let address = cluster.node(1).address();
    cluster.kill(1).await;
    // Every survey waits here until its handshake times out.
    let silent = std::net::TcpListener::bind(address).expect("the port is free");
    silent.set_nonblocking(true).expect("a socket option");
    let client = client(&cluster, &[0]).await;
    let plans = (0..PLANS).map(|_| Box::pin(client.stage(vec![leave.clone()], true, TIMEOUT)));
    let (first, ..) = futures::future::select_all(plans).await;
    assert!(first.is_ok(), "{first:?}");
    let opened = silent.incoming().map_while(Result::ok).count();
    assert!(opened < PLANS / 2, "{opened} connections, including those of peers");
}

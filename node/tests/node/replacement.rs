//! Nodes that return as new nodes: with an unusable store, or after they have left the cluster.

use std::fs;

use cartwheel_client::{
    NodeId, Zone,
    members::{Command, Member},
};
use cartwheel_node::{EngineKind, NodeError, set_aside_stores, store_id};
use tokio::{net::TcpListener, time::timeout};

use crate::{
    changes::{change, client, converge, id, is_member, within},
    cluster::{Cluster, TIMEOUT, add, put, reserve},
};

/// Starts a cluster with one addition on every owner, and kills its last node.
async fn with_last_node_down(nodes: usize) -> Cluster {
    let mut cluster = Cluster::start(nodes, EngineKind::Fjall).await;
    cluster.client(0).await.write(&add("ann", 1, "milk", 1)).await;
    converge(&client(&cluster, &[0]).await).await;
    cluster.kill(nodes - 1).await;
    cluster
}

/// Gives a node the options `--name`, `--seed` and `--join`.
fn allow_joining(cluster: &mut Cluster, node: usize) {
    cluster.configs[node].name = Some(format!("n{}", node + 1));
    cluster.configs[node].seed = vec![cluster.configs[0].listen.to_string()];
    cluster.configs[node].join = true;
}

/// Waits until a node that has `seed` among its seeds has begun and ended a poll of them all.
async fn await_poll(seed: &TcpListener) {
    for _ in 0..2 {
        let accepted = timeout(TIMEOUT, seed.accept()).await;
        accepted.expect("the node keeps polling").expect("a connection");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn store_with_an_unreadable_identity_is_set_aside_inside_its_directory() {
    let mut cluster = with_last_node_down(3).await;
    let data = cluster.configs[2].data.clone();
    let old = store_id(&data).expect("a store").id;
    fs::create_dir(data.join("lost+found")).expect("a mount point");
    fs::remove_file(data.join("node.toml")).expect("it exists");
    for content in [&b"\xff garbled"[..], b""] {
        let refused = cluster.restart(2).await.expect_err("it has no seed").to_string();
        for part in ["node.toml", "--name, --seed and --join", "backup --from-stores"] {
            assert!(refused.contains(part), "{part} is missing in: {refused}");
        }
        fs::write(data.join("node.toml"), content).expect("a file");
    }

    allow_joining(&mut cluster, 2);
    cluster.restart(2).await.expect("a new node");
    let client = client(&cluster, &[0]).await;
    is_member(&client, id(&cluster, 2)).await;
    let directory = client.refresh().await.expect("a layout");
    assert!(directory.member(old).is_none() && directory.members.len() == 3);
    assert!(data.join("set-aside-1/fjall").is_dir() && data.join("lost+found").is_dir());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_seed_is_replaced_through_the_members_that_dial_it() {
    let mut cluster = with_last_node_down(3).await;
    let data = cluster.configs[2].data.clone();
    let old = store_id(&data).expect("a store").id;
    fs::write(data.join("fjall/damaged"), "page 7").expect("a marker");
    allow_joining(&mut cluster, 2);
    cluster.configs[2].seed = vec![cluster.configs[2].listen.to_string()];

    cluster.restart(2).await.expect("a new node");
    let client = client(&cluster, &[0]).await;
    is_member(&client, id(&cluster, 2)).await;
    assert!(client.refresh().await.expect("a layout").member(old).is_none());
    assert!(data.join("set-aside-1/fjall").is_dir());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn successor_joins_the_cluster_that_decided_and_not_that_of_its_seed() {
    let mut cluster = with_last_node_down(3).await;
    let foreign = Cluster::start(1, EngineKind::Fjall).await;
    fs::write(cluster.configs[2].data.join("fjall/damaged"), "page 7").expect("a marker");
    allow_joining(&mut cluster, 2);
    cluster.configs[2].seed = vec![foreign.configs[0].listen.to_string()];

    cluster.restart(2).await.expect("a new node");
    assert_eq!(cluster.node(2).status().cluster, cluster.node(0).status().cluster);
    is_member(&client(&cluster, &[0]).await, id(&cluster, 2)).await;
}

/// The data directory is as a crash leaves it between the decree and the move of the old store.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn interrupted_replacement_ignores_a_seed_in_another_cluster() {
    let mut cluster = with_last_node_down(3).await;
    let foreign = with_last_node_down(3).await;
    let own = cluster.node(0).status().cluster;
    let data = cluster.configs[2].data.clone();
    fs::write(data.join("node.toml"), "garbled").expect("a file");
    fs::write(data.join("successor"), "n9").expect("a file");
    fs::write(data.join("successor-cluster"), format!("n9 {own:016x}\n")).expect("a file");
    allow_joining(&mut cluster, 2);
    cluster.configs[2].seed.push(foreign.configs[0].listen.to_string());

    cluster.restart(2).await.expect("a new node");
    assert_eq!(cluster.node(2).status().cluster, own);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replacement_on_a_full_disk_requires_discarding_the_old_store() {
    let mut cluster = with_last_node_down(3).await;
    let data = cluster.configs[2].data.clone();
    let old = store_id(&data).expect("a store");
    fs::write(data.join("fjall/damaged"), "page 7").expect("a marker");
    allow_joining(&mut cluster, 2);
    // The reserve is rounded down to a MiB, in which a small store could fit on an empty disk.
    fs::write(data.with_extension("filler"), vec![1; 1 << 20]).expect("a file");
    let disk = rustix::fs::statvfs(&data).expect("a file system");
    cluster.configs[2].free_space_reserve_mib = Some(((disk.f_blocks * disk.f_frsize) >> 20) as _);
    let refused = cluster.restart(2).await.expect_err("the reserve is the whole disk");
    assert!(matches!(refused, NodeError::NoRoom { .. }), "{refused}");
    for part in ["--discard-unusable-store", "only this store has are then lost"] {
        assert!(refused.to_string().contains(part), "{refused}");
    }
    assert_eq!(store_id(&data).expect("the old store"), old);
    assert!(!data.join("successor").exists(), "no replacement was requested");

    cluster.configs[2].discard_unusable_store = true;
    cluster.restart(2).await.expect("a new node");
    assert_ne!(NodeId(id(&cluster, 2)), old.id);
    assert!(set_aside_stores(&data).expect("a list").is_empty());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn seed_that_missed_a_join_is_no_proof_of_a_removal() {
    let mut cluster = with_last_node_down(3).await;
    let joiner = cluster.join("n4", &[0]).await;
    let client = client(&cluster, &[0]).await;
    is_member(&client, id(&cluster, joiner)).await;
    for node in [joiner, 0, 1] {
        cluster.kill(node).await;
    }
    cluster.restart(2).await.expect("it starts with the layout before the join");

    let (second_address, _reserved) = reserve();
    let second_seed = TcpListener::bind(second_address).await.expect("a port");
    let seeds = [cluster.configs[2].listen, second_address];
    allow_joining(&mut cluster, joiner);
    cluster.configs[joiner].seed = seeds.map(|seed| seed.to_string()).into();
    let data = cluster.configs[joiner].data.clone();
    let old = store_id(&data).expect("a store");
    fs::write(data.join("fjall/damaged"), "page 7").expect("a marker");
    let start = cluster.begin(&cluster.configs[joiner]);
    await_poll(&second_seed).await;
    drop(second_seed);
    assert_eq!(store_id(&data).expect("a store"), old, "the store was set aside without a decree");

    cluster.restart(0).await.expect("its store is intact");
    cluster.restart(1).await.expect("its store is intact");
    cluster.put(joiner, start.await.expect("no panic").expect("a new node"));
    is_member(&client, id(&cluster, joiner)).await;
}

/// The first seed to respond knows the name only as that of the member's predecessor.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stale_namesake_does_not_stand_in_for_a_store_without_identity() {
    let mut cluster = with_last_node_down(5).await;
    let client = client(&cluster, &[0]).await;
    let former = NodeId(id(&cluster, 2));
    let namesake = cluster.join("n3", &[0]).await;
    let current = NodeId(id(&cluster, namesake));
    let address = cluster.configs[namesake].listen.to_string().into();
    let new =
        Member { id: current, name: "n3".into(), address, zone: Zone("z1".into()), weight: 1 };
    change(&client, Command::Replace { old: former, new }).await;
    for node in [namesake, 0, 1, 2, 3] {
        cluster.kill(node).await;
    }
    cluster.restart(4).await.expect("it starts with the layout before the replacement");

    let (second_address, _reserved) = reserve();
    let second_seed = TcpListener::bind(second_address).await.expect("a port");
    let seeds = [cluster.configs[4].listen, second_address];
    let config = &mut cluster.configs[namesake];
    config.name = Some("n3".to_owned());
    config.seed = seeds.map(|seed| seed.to_string()).into();
    // Without `--join`, the new node becomes a member only if a decree has preceded its start.
    config.join = false;
    fs::write(config.data.join("node.toml"), "garbled").expect("a file");
    let start = cluster.begin(&cluster.configs[namesake]);
    await_poll(&second_seed).await;
    drop(second_seed);

    for node in [0, 1, 3] {
        cluster.restart(node).await.expect("its store is intact");
    }
    let started = timeout(TIMEOUT, start).await.expect("in time");
    cluster.put(namesake, started.expect("no panic").expect("a new node"));
    is_member(&client, id(&cluster, namesake)).await;
    assert!(client.refresh().await.expect("a layout").member(current).is_none());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: waits for several rounds of probes"]
async fn seeds_in_two_clusters_block_a_replacement_even_after_one_has_stopped() {
    let mut own = with_last_node_down(3).await;
    let foreign = with_last_node_down(3).await;
    // Without a majority, the store's own cluster decides nothing.
    own.kill(1).await;
    let (third_address, _reserved) = reserve();
    let third_seed = TcpListener::bind(third_address).await.expect("a port");
    allow_joining(&mut own, 2);
    let seeds = [foreign.configs[0].listen, third_address];
    own.configs[2].seed.extend(seeds.map(|seed| seed.to_string()));
    let identity = own.configs[2].data.join("node.toml");
    fs::write(&identity, "garbled").expect("a file");

    let start = own.begin(&own.configs[2]);
    await_poll(&third_seed).await;
    own.kill(0).await;
    for _ in 0..5 {
        await_poll(&third_seed).await;
        assert_eq!(fs::read_to_string(&identity).expect("the store is in place"), "garbled");
    }
    start.abort();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn removed_node_with_an_unusable_store_joins_as_a_new_node() {
    let mut cluster = with_last_node_down(4).await;
    let data = cluster.configs[3].data.clone();
    let client = client(&cluster, &[0]).await;
    change(&client, Command::Remove(store_id(&data).expect("a store").id)).await;
    fs::write(data.join("fjall/damaged"), "page 7").expect("a marker");

    allow_joining(&mut cluster, 3);
    cluster.restart(3).await.expect("a new node");
    is_member(&client, id(&cluster, 3)).await;
    assert!(data.join("set-aside-1/fjall").is_dir());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_that_left_rejoins_on_its_old_directory() {
    let mut cluster = Cluster::start(4, EngineKind::Fjall).await;
    let client = client(&cluster, &[0]).await;
    for key in 0..20 {
        cluster.client(3).await.write(&put(&format!("k{key}"), b"v")).await;
    }
    let old = id(&cluster, 3);
    change(&client, Command::Leave(NodeId(old))).await;
    cluster.kill(3).await;
    cluster.restart(3).await.expect("the store is intact");
    assert_eq!(id(&cluster, 3), old, "it was not asked to join");
    cluster.kill(3).await;

    allow_joining(&mut cluster, 3);
    cluster.restart(3).await.expect("a new node");
    assert_ne!(id(&cluster, 3), old);
    is_member(&client, id(&cluster, 3)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn forgotten_node_keeps_its_store_while_it_holds_records() {
    let mut cluster = Cluster::start(4, EngineKind::Fjall).await;
    let client = client(&cluster, &[0]).await;
    for key in 0..20 {
        cluster.client(3).await.write(&put(&format!("k{key}"), b"v")).await;
    }
    let old = id(&cluster, 3);
    cluster.kill(3).await;
    change(&client, Command::Remove(NodeId(old))).await;
    change(&client, Command::Forget(NodeId(old))).await;
    // With two owners of every key down, the node learns of its removal but cannot hand off.
    cluster.kill(1).await;
    cluster.kill(2).await;
    allow_joining(&mut cluster, 3);
    for _ in 0..2 {
        cluster.restart(3).await.expect("the store is intact");
        assert_eq!(id(&cluster, 3), old);
        within("the node knows of its removal", async || {
            cluster.node(3).status().view.contains("removed").then_some(())
        })
        .await;
        cluster.kill(3).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: waits for several rounds of probes"]
async fn both_nodes_of_one_name_report_the_conflict_in_turn() {
    let mut cluster = Cluster::start(3, EngineKind::Fjall).await;
    let namesake = cluster.join("n3", &[0]).await;
    let reports = async |cluster: &Cluster, node, advice: &str| {
        let is_reported = || cluster.node(node).status().problems.concat().contains(advice);
        within(advice, async || is_reported().then_some(())).await;
    };
    let [old, new] = [2, namesake].map(|node| id(&cluster, node));
    reports(&cluster, namesake, &format!("`cartwheel member replace n{old:x} n{new:x}`")).await;

    cluster.kill(2).await;
    is_member(&client(&cluster, &[0]).await, id(&cluster, namesake)).await;
    assert!(!cluster.node(namesake).status().problems.concat().contains("waits to join"));
    cluster.restart(2).await.expect("its store is intact");
    reports(&cluster, 2, "move this data directory aside").await;
}

//! A volume is mounted while its node is starting: the node stops, and leaves the store on that
//! volume as it is (rule R2). A symbolic link stands in for the mount point.

use std::{fs, os::unix::fs::symlink, path::Path};

use cartwheel_node::{EngineKind, NodeConfig, NodeError, StoreError};
use tokio::{net::TcpStream, time::timeout};

use crate::{
    changes::{id, within},
    cluster::{Cluster, TIMEOUT, get_local, put, reserve},
    flips::{contents, copy},
};

/// What the node is waiting for when its volume appears.
#[derive(Clone, Copy, Debug)]
enum Phase {
    /// A cluster to join or bootstrap.
    Discovery,
    /// The end of another process with its id.
    Claim,
    /// The replacement of a store that is marked as corrupt.
    CorruptStore,
    /// The replacement of a store without an identity.
    UnknownStore,
}

fn mount(volume: &Path, at: &Path) {
    let link = at.with_extension("link");
    symlink(volume, &link).expect("a link");
    fs::rename(link, at).expect("it is renamed");
}

async fn mount_in_each_phase(engine: EngineKind) {
    let mut cluster = Cluster::start(2, engine).await;
    cluster.client(0).await.write(&put("k", b"v")).await;
    let member = id(&cluster, 1);
    cluster.take(1).shutdown().await.expect("it stops");
    let volume = cluster.configs[1].data.clone();
    let before = contents(&volume);

    for phase in [Phase::Discovery, Phase::Claim, Phase::CorruptStore, Phase::UnknownStore] {
        let root = tempfile::tempdir().expect("a directory");
        let [bare, data] = ["bare", "data"].map(|name| root.path().join(name));
        match phase {
            Phase::Discovery => fs::create_dir(&bare).expect("a directory"),
            Phase::Claim => {
                cluster.kill(0).await;
                copy(&cluster.configs[0].data, &bare);
                cluster.restart(0).await.expect("the original starts");
            }
            Phase::CorruptStore => {
                copy(&volume, &bare);
                fs::write(engine.dir(&bare).join("damaged"), "page 7").expect("a marker");
            }
            Phase::UnknownStore => copy(&engine.dir(&volume), &engine.dir(&bare)),
        }
        mount(&bare, &data);

        let [listen, http, silent_seed] = [reserve(), reserve(), reserve()];
        let starting = cluster.begin(&NodeConfig {
            data: data.clone(),
            name: Some("n2".to_owned()),
            listen: listen.0,
            http: Some(http.0),
            seed: vec![silent_seed.0.to_string()],
            ..cluster.configs[1].clone()
        });
        within("the node waits", async || TcpStream::connect(http.0).await.ok()).await;
        mount(&volume, &data);

        let error = timeout(TIMEOUT, starting).await.expect("it stops").expect("no panic").err();
        let is_displaced = matches!(error, Some(NodeError::Store(StoreError::Displaced { .. })));
        assert!(is_displaced, "{phase:?}: {error:?}");
        assert!(contents(&volume) == before, "{phase:?} has changed the store");
    }

    cluster.restart(1).await.expect("the store is intact");
    assert_eq!(id(&cluster, 1), member);
    assert_eq!(cluster.client(1).await.values(&get_local("k")).await, [b"v"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn waiting_node_leaves_a_newly_mounted_fjall_store_alone() {
    mount_in_each_phase(EngineKind::Fjall).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn waiting_node_leaves_a_newly_mounted_sled_store_alone() {
    mount_in_each_phase(EngineKind::Sled).await;
}

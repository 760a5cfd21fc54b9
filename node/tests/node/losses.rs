//! Accepted data loss: validation and previews of changes that give up the data of dead owners.

use cartwheel_client::{
    Client, NodeId, Zone,
    members::{ChangePreview, Command, Member, NewChange, SizeChange, StageError, StagedChange},
    obstacles,
    verdict::verdict,
};
use cartwheel_node::EngineKind;

use crate::{
    changes::within,
    cluster::{Cluster, TIMEOUT, reserve},
};

async fn plan(
    client: &Client,
    command: Command,
    accept_loss: bool,
) -> Result<ChangePreview, StageError> {
    let change = NewChange::new(StagedChange::Change { command, accept_loss, force: false });
    client.stage(vec![change], true, TIMEOUT).await.expect("a response")
}

/// Returns the numbers of orphaned partitions and of those below quorum, for the only replication
/// factor in use.
fn figures(preview: &ChangePreview) -> (u32, u32) {
    let [SizeChange { orphaned, below_quorum, .. }] = preview.sizes[..] else {
        panic!("{preview:?}")
    };
    (orphaned, below_quorum)
}

#[tokio::test]
async fn accept_loss_requires_a_suspected_owner_and_the_preview_counts_losses() {
    let mut cluster = Cluster::start(3, EngineKind::Memory).await;
    let client =
        Client::connect([cluster.configs[0].listen.to_string()]).await.expect("a response");
    let id = |cluster: &Cluster, node: usize| cluster.node(node).status().node;
    let ids = [0, 1, 2].map(|node| id(&cluster, node));
    let removes = Command::Remove(NodeId(ids[2]));
    let refused = plan(&client, removes.clone(), true).await.expect_err("it is alive");
    let living = format!("{} is not suspected", NodeId(ids[2]));
    assert!(refused.to_string().contains(&living), "{refused}");
    let preview = plan(&client, removes.clone(), false).await.expect("nobody is named as lost");
    let all = preview.partitions;
    assert_eq!(figures(&preview), (0, 0));

    for node in [1, 2] {
        cluster.kill(node).await;
    }
    // A node's last response can arrive after its connection has closed, and lifts the suspicion.
    within("both have been gone for some time", async || {
        (client.members(TIMEOUT).await.ok()?.unreachable.len() == 2).then_some(())
    })
    .await;
    cluster.wait_for("both are suspected", |status| status.suspected.len() == 2).await;
    let blocked = plan(&client, removes.clone(), false).await.expect_err("too few owners live");
    let StageError::Refused { why, preview } = blocked else { panic!("{blocked}") };
    assert!(why.contains(&format!("too few living owners of {all} partitions")), "{why}");
    assert_eq!(figures(&preview), (0, all));
    assert_eq!((preview.from, preview.to), (1, 2), "a refusal includes the preview");
    let preview = plan(&client, removes, true).await.expect("its loss is accepted");
    assert_eq!(figures(&preview), (0, all), "the living owner stays");
    let preview =
        plan(&client, Command::Leave(NodeId(ids[0])), false).await.expect("it is not dead");
    assert_eq!(figures(&preview), (all, all), "no living owner stays");
}

#[tokio::test]
async fn a_blocked_removal_of_a_dead_joiner_names_the_join_to_withdraw() {
    let cluster = Cluster::start(3, EngineKind::Memory).await;
    let client =
        Client::connect([cluster.configs[0].listen.to_string()]).await.expect("a response");
    let joins = [8, 9].map(|node| {
        let name = format!("dead{node}").into();
        let address = format!("127.0.0.1:{node}").into();
        let member = Member { id: NodeId(node), name, address, zone: Zone("z1".into()), weight: 1 };
        NewChange::of(Command::Join(member))
    });
    client.stage(joins.to_vec(), false, TIMEOUT).await.expect("a response").expect("both may join");
    cluster.wait_for("both are suspected", |status| status.suspected.len() == 2).await;

    let blocked = plan(&client, Command::Remove(NodeId(9)), false).await.expect_err("two are dead");
    let advice = format!("cartwheel member withdraw {:032x}", joins[1].id);
    assert!(blocked.to_string().contains(&advice), "{blocked}");
}

#[tokio::test]
async fn status_and_barrier_name_the_withdrawal_of_a_replacement_whose_successor_is_gone() {
    let cluster = Cluster::start(3, EngineKind::Memory).await;
    let client =
        Client::connect([cluster.configs[0].listen.to_string()]).await.expect("a response");
    let (address, _reserved) = reserve();
    let address = address.to_string().into();
    let new =
        Member { id: NodeId(9), name: "n3".into(), address, zone: Zone("z1".into()), weight: 1 };
    let old = NodeId(cluster.node(2).status().node);
    let replace =
        NewChange { skips_disk_check: true, ..NewChange::of(Command::Replace { old, new }) };
    let advice = format!("cartwheel member withdraw {:032x}", replace.id);
    client.stage(vec![replace], false, TIMEOUT).await.expect("a response").expect("it is staged");

    within("both name the withdrawal", async || {
        let (members, answers) = client.states(TIMEOUT).await.ok()?;
        let waits_for = obstacles(&client.survey(TIMEOUT).await.ok()?).concat();
        let summary = verdict(&members, &answers).summary;
        (summary.contains(&advice) && waits_for.contains(&advice)).then_some(())
    })
    .await;
}

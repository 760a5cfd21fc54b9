//! The checks of new changes, above all that of capacity (rule I8).

use cartwheel_protocol::{
    bucket::{BucketName, Kind, RestoreId},
    id::Zone,
    key::{Partition, Partitions},
    membership::{Evidence, MemberConfig, MemberInput, PersistentState},
    ring::{Layout, Member},
    view::Change,
};
use cartwheel_rpc::members::{DiskReport, Fit, Receiver};

use super::*;

const ME: NodeId = NodeId(1);
const MIB: u64 = 1 << 20;
const RESERVE: u64 = 100 * MIB;
const AMPLE: u64 = 1 << 40;

fn member(id: u64) -> Member {
    let name = format!("n{id}").into();
    let address = format!("127.0.0.1:{id}").into();
    Member { id: NodeId(id), name, address, zone: Zone("z1".into()), weight: 1 }
}

fn bucket(n: u8) -> Bucket {
    Bucket::new(BucketName::new(&format!("b{n}")).expect("a valid name"), Kind::Register, n)
}

/// Four members, with buckets of n = 1 and n = 3.
fn view() -> View {
    let partitions = Partitions::new(32).expect("a power of two");
    View::new(Arc::new(
        Layout::form((1..=4).map(member), partitions, [1, 3].map(bucket)).expect("a layout"),
    ))
}

fn staged(command: Command) -> Staged {
    let NewChange { id, change, .. } = NewChange::of(command);
    Staged { id, base: 1, change }
}

fn changing(commands: &[Staged]) -> View {
    let view = view();
    let steps: Vec<_> = commands.iter().filter_map(|of| of.change.command().cloned()).collect();
    let next = Arc::new(view.layout().step(&steps, false).expect("a valid change"));
    let settled = commands.iter().map(|staged| staged.id).collect();
    let change = Change { commands: commands.into(), settled, ..Change::default() };
    view.joint(1, next, change, view.reaped())
}

/// Every partition replica has another size.
fn size(partition: Partition, n: u8) -> u64 {
    (u64::from(partition.0) + 1) * u64::from(n) * MIB
}

struct Cluster {
    membership: Membership,
    survey: Survey,
}

impl Cluster {
    /// The members and the spare nodes 5 to 7 each have `room` bytes above their reserve.
    fn new(view: View, room: u64) -> Self {
        let report = |node| {
            let replicas = view.partitions().iter().flat_map(|of| [(of, 1), (of, 3)]);
            let owned = replicas.filter(|(of, n)| view.layout().owns(node, *of, *n));
            let live_bytes = owned.map(|(of, n)| ((of.0, n), size(of, n))).collect();
            let free_bytes = RESERVE + room;
            DiskReport { free_bytes, reserve_bytes: RESERVE, overhead_bytes: 0, live_bytes }
        };
        let survey = (1..=7).map(NodeId).map(|node| (node, Ok(report(node)))).collect();
        let membership = Membership::new(ME, MemberConfig::new("n1", "127.0.0.1:1"));
        let mut cluster = Self { membership, survey };
        cluster.step(MemberInput::Start(Some(Arc::new(PersistentState::new(Arc::new(view))))));
        cluster
    }

    fn step(&mut self, input: MemberInput) {
        self.membership.step(input, &mut Vec::new());
    }

    fn disk(&mut self, node: u64) -> &mut DiskReport {
        self.survey.get_mut(&NodeId(node)).expect("a report").as_mut().expect("a report")
    }

    fn silence(&mut self, node: u64) {
        self.survey.insert(NodeId(node), Err(DiskError::Failed("no response".into())));
    }

    /// Returns the receivers of allowed changes, or the reason for the refusal. Only the nodes that
    /// the check asks for are surveyed.
    fn plan_all(&self, changes: &[NewChange]) -> Result<Vec<Receiver>, String> {
        let mut survey = None;
        loop {
            let checked = check(ME, &self.membership, changes, true, survey.as_ref());
            match checked.map_err(|refused| refused.to_string())? {
                Checked::Allowed { preview, .. } => return Ok(preview.receivers),
                Checked::NeedsSurvey(nodes) => {
                    let reports = nodes.into_keys().map(|node| (node, self.survey[&node].clone()));
                    assert!(survey.replace(reports.collect()).is_none(), "one survey is enough");
                }
            }
        }
    }

    fn plan(&self, command: Command) -> Result<Vec<Receiver>, String> {
        self.plan_all(&[NewChange::of(command)])
    }

    fn assert_refuses(&self, change: NewChange, expected: &str) {
        let why = self.plan_all(std::slice::from_ref(&change)).expect_err(expected);
        assert!(why.contains(expected) && why.contains("--force"), "{change:?}: {why}");
        let warnings = self
            .plan_all(&[NewChange { skips_disk_check: true, ..change }])
            .expect("it is allowed");
        assert!(warnings.iter().any(|receiver| !receiver.has_room()), "{warnings:?}");
    }
}

/// Sums the partition replicas that `node` owns in `after` but not in the first layout.
fn gained(node: u64, after: &Layout) -> u64 {
    let replicas = after.partitions().iter().flat_map(|of| [(of, 1), (of, 3)]);
    let node = NodeId(node);
    let before = view();
    let gained = replicas.filter(|&(of, n)| after.owns(node, of, n) && !before.owns(node, of, n));
    gained.map(|(of, n)| size(of, n)).sum()
}

#[test]
fn every_change_that_moves_data_needs_room_on_its_receivers() {
    for command in [
        Command::Join(member(5)),
        Command::Leave(NodeId(4)),
        Command::Remove(NodeId(4)),
        Command::Replace { old: NodeId(4), new: member(5) },
        Command::Weight(NodeId(2), 2),
        Command::Zone(NodeId(2), Zone("z2".into())),
    ] {
        let after =
            view().layout().step(std::slice::from_ref(&command), false).expect("a valid change");
        let receivers = Cluster::new(view(), AMPLE).plan(command.clone()).expect("it is allowed");
        let estimated: Vec<_> = receivers.iter().map(|of| (of.node, of.live_bytes)).collect();
        let expected = (1..=5).map(|node| (node, gained(node, &after)));
        assert_eq!(estimated, Vec::from_iter(expected.filter(|(_, bytes)| *bytes > 0)));
        Cluster::new(view(), 0).assert_refuses(NewChange::of(command), "more disk space");
    }
}

#[test]
fn shortfall_counts_the_reserve_and_the_engine_but_not_what_the_node_gives_away() {
    let command = Command::Zone(NodeId(2), Zone("z2".into()));
    let mut cluster = Cluster::new(view(), AMPLE);
    let Receiver { node, name, live_bytes, .. } =
        cluster.plan(command.clone()).expect("it is allowed").remove(0);
    for (overhead_bytes, needed) in [(MIB, live_bytes + MIB), (u64::MAX, 3 * live_bytes)] {
        cluster.disk(node).overhead_bytes = overhead_bytes;
        cluster.disk(node).free_bytes = RESERVE + needed;
        assert_eq!(
            cluster.plan(command.clone()).expect("it is allowed")[0].fit,
            Fit::SpareBytes(0)
        );
        cluster.disk(node).free_bytes -= 7 * MIB;
        let expected = format!("{name} receives about {} MiB and needs 7 MiB", live_bytes / MIB);
        cluster.assert_refuses(NewChange::of(command.clone()), &expected);
    }
}

#[test]
fn removing_or_replacing_a_dead_member_only_warns() {
    let mut suspected = Cluster::new(view(), 0);
    suspected.step(MemberInput::Evidence(Evidence::Closed(NodeId(4))));
    suspected.silence(4);
    let mut hung = Cluster::new(view(), 0);
    hung.survey.insert(NodeId(4), Err(DiskError::Stalled));
    for cluster in [suspected, hung] {
        let accept_loss = !cluster.membership.suspected().is_empty();
        let old = NodeId(4);
        for command in [Command::Remove(old), Command::Replace { old, new: member(5) }] {
            let address = NewChange::of(Command::Address(old, "host:1".into()));
            let change =
                NewChange::new(StagedChange::Change { command, accept_loss, force: false });
            let receivers = cluster.plan_all(&[address, change]).expect("it is allowed");
            assert!(receivers.iter().any(|receiver| !receiver.has_room()), "{receivers:?}");
        }
        cluster.assert_refuses(NewChange::of(Command::Leave(old)), "more disk space");
    }
}

#[test]
fn neither_a_suspicion_nor_a_missing_report_alone_makes_a_member_dead() {
    let mut suspected = Cluster::new(view(), 0);
    suspected.step(MemberInput::Evidence(Evidence::Closed(NodeId(4))));
    let mut slow = Cluster::new(view(), 0);
    slow.silence(4);
    for cluster in [suspected, slow] {
        let accept_loss = !cluster.membership.suspected().is_empty();
        let command = Command::Remove(NodeId(4));
        let change = NewChange::new(StagedChange::Change { command, accept_loss, force: false });
        cluster.assert_refuses(change, "--force");
    }
}

#[test]
fn request_to_replace_a_namesake_that_may_be_alive_stages_nothing() {
    let mut membership = Membership::new(NodeId(5), MemberConfig::new("n4", "127.0.0.1:5"));
    let new = Member { name: "n4".into(), ..member(5) };
    for input in [
        MemberInput::Start(Some(Arc::new(PersistentState::new(Arc::new(view()))))),
        MemberInput::Evidence(Evidence::Closed(NodeId(4))),
        MemberInput::Join(Command::Replace { old: NodeId(4), new }),
    ] {
        membership.step(input, &mut Vec::new());
    }
    assert_eq!(membership.suspected(), [NodeId(4)]);
    assert_eq!(membership.staged().count(), 0);
}

#[test]
fn unknown_figures_refuse_a_change() {
    let join = || NewChange::of(Command::Join(member(5)));
    let mut cluster = Cluster::new(view(), AMPLE);
    cluster.silence(5);
    cluster.assert_refuses(join(), "the disk of n5 cannot be checked: no response");

    let mut cluster = Cluster::new(view(), AMPLE);
    let expected = cluster.plan_all(&[join()]);
    cluster.disk(2).live_bytes.iter_mut().filter(|((_, n), _)| *n == 3).for_each(|of| *of.1 = 0);
    assert_eq!(cluster.plan_all(&[join()]), expected, "other owners know the sizes");
    cluster.disk(2).live_bytes.clear();
    cluster.assert_refuses(join(), "no owner reports the size");
}

#[test]
fn forced_change_blocks_no_change_that_moves_nothing() {
    let leave = staged(Command::Leave(NodeId(4)));
    let mut waiting = Cluster::new(view(), 0);
    waiting.step(MemberInput::Stage(leave.clone()));
    for cluster in [waiting, Cluster::new(changing(std::slice::from_ref(&leave)), 0)] {
        let name = BucketName::new("another").expect("a valid name");
        let create = Command::BucketCreate(Bucket { name, ..bucket(3) });
        assert_eq!(cluster.plan(create), Ok(Vec::new()));
        let withdrawal = NewChange::new(StagedChange::Withdraw(leave.id));
        assert_eq!(cluster.plan_all(&[withdrawal]), Ok(Vec::new()));
    }
}

#[test]
fn bucket_with_a_new_replication_factor_is_empty_and_needs_no_room() {
    for n in [2, 4] {
        assert_eq!(Cluster::new(view(), 0).plan(Command::BucketCreate(bucket(n))), Ok(Vec::new()));
    }
}

#[test]
fn rest_of_a_change_in_progress_counts() {
    let mut cluster = Cluster::new(changing(&[staged(Command::Join(member(5)))]), AMPLE);
    let next =
        cluster.membership.view().expect("a joint view").next().expect("a joint view").clone();
    let heavier = Command::Weight(NodeId(5), 2);
    let received = |cluster: &Cluster| {
        let receivers = cluster.plan(heavier.clone()).expect("it is allowed");
        receivers.iter().find(|receiver| receiver.node == 5).expect("n5 receives").live_bytes
    };
    let all = received(&cluster);
    assert!(
        all >= gained(
            5,
            &next.step(std::slice::from_ref(&heavier), false).expect("a valid change")
        )
    );
    let arrived = next
        .partitions()
        .iter()
        .find(|of| next.owns(NodeId(5), *of, 3))
        .expect("n5 gets a partition");
    cluster.disk(5).live_bytes.insert((arrived.0, 3), size(arrived, 3));
    assert_eq!(received(&cluster), all - size(arrived, 3));
}

#[test]
fn withdrawal_that_sends_data_elsewhere_is_checked() {
    let both = [Command::Join(member(5)), Command::Leave(NodeId(4))].map(staged);
    let withdrawal = NewChange::new(StagedChange::Withdraw(both[0].id));
    Cluster::new(changing(&both), 0).assert_refuses(withdrawal, "more disk space");
}

#[test]
fn withdrawing_the_join_of_a_dead_node_only_warns() {
    let joins = [5, 6].map(|node| staged(Command::Join(member(node))));
    let withdrawal = NewChange::new(StagedChange::Withdraw(joins[0].id));
    let mut cluster = Cluster::new(changing(&joins), AMPLE);
    let kill = |cluster: &mut Cluster, node| {
        cluster.step(MemberInput::Evidence(Evidence::Closed(NodeId(node))));
        cluster.silence(node);
    };
    kill(&mut cluster, 6);
    cluster.assert_refuses(withdrawal.clone(), "the disk of n6 cannot be checked");
    kill(&mut cluster, 5);
    let receivers = cluster.plan_all(&[withdrawal]).expect("it is allowed");
    assert!(receivers.iter().any(|receiver| !receiver.has_room()), "{receivers:?}");
}

#[test]
fn change_that_is_deferred_to_a_later_layout_is_checked() {
    let mut cluster = Cluster::new(view(), 0);
    for number in 0..8 {
        let name = BucketName::new(&format!("more{number}")).expect("a valid name");
        let create = staged(Command::BucketCreate(Bucket { name, ..bucket(3) }));
        cluster.step(MemberInput::Stage(Staged { id: number, ..create }));
    }
    cluster.assert_refuses(NewChange::of(Command::Leave(NodeId(4))), "more disk space");
}

#[test]
fn a_new_bucket_may_be_closed_but_not_deleted_or_invalid() {
    let cluster = Cluster::new(view(), AMPLE);
    let create = |bucket| cluster.plan(Command::BucketCreate(bucket));
    let closed = Bucket { restore: RestoreId::new(2), ..bucket(2) };
    create(closed.clone()).expect("a restore creates it");
    create(Bucket { restore: Some(RestoreId::NEVER), ..bucket(2) }).expect_err("it is deleted");
    create(Bucket { cancelled_bound: 7, ..closed }).expect_err("it has another bound");
}

//! Clients outlast layout changes, and the verdict says whether they did.

use futures::future::join_all;

use super::*;
use crate::{cluster_api::Cluster as _, executor::Cutovers};

/// Returns a plan with one join, whose clients send at most 300 requests until its time limit.
fn join_plan(quiet_at_ms: &[u64]) -> CampaignPlan {
    let join = Join { node: NodeNumber(5), zone: ZoneNumber(0) }.into();
    CampaignPlan { rate: 200.0, ..plan_of(&[(1, join)], quiet_at_ms) }
}

fn cluster_that_changes_after(writes: u64) -> FakeCluster {
    FakeCluster::new(5, Flaws { changes_after_writes: Some(writes), ..Flaws::default() })
}

#[tokio::test]
async fn clients_outlast_a_change_before_a_quiet_point_and_at_the_end() {
    let plans = [
        join_plan(&[]),
        join_plan(&[500]),
        CampaignPlan { workload: Workload::CasRegister, ..join_plan(&[]) },
        CampaignPlan { sla: Some("p99<1s".parse().expect("an SLA")), ..join_plan(&[]) },
    ];
    join_all(plans.map(async |plan| {
        let plan = &CampaignPlan { quiet_within: Duration::from_secs(60), ..plan };
        let cluster = &cluster_that_changes_after(300);
        let recorder = &recorder(plan, None);
        let stop = &Stop::default();
        let gate = &Gate::live();
        let run =
            Campaign { cluster, plan, recorder, stop, gate, epoch: Duration::ZERO }.drive().await;

        assert_eq!(run.cutovers, Some(Cutovers { count: 1, near_write_count: 1 }), "{plan:?}");
        assert_eq!(recorder.faults()[0].to, cluster.layout_changes().expect("a list")[0].ended);
        let extra_snapshots = cluster.snapshots.get() - plan.schedule.snapshots().len();
        assert!((1..=6).contains(&extra_snapshots), "{extra_snapshots}");
    }))
    .await;
}

#[tokio::test]
async fn membership_without_a_cutover_near_a_write_is_unknown() {
    let cluster = cluster_that_changes_after(u64::MAX);
    let results = campaign_of(&cluster, join_plan(&[500]), &Stop::default()).await;
    assert_eq!(results.quiet_points, 1, "giving up on a change is no finding");
    assert_eq!(results.judged.check.valid, Verdict::Unknown);
    let reasons = results.judged.ending.missing_evidence;
    assert!(matches!(&reasons[..], [why] if why.contains("no change took effect")), "{reasons:?}");
}

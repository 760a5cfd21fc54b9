//! `campaign --against`: a campaign on a cluster that already runs.
//!
//! The plan follows the cluster's own members and quorums. An active fault is healed however the
//! campaign ends, and the carts are emptied if the verdict is valid. Atomic registers are kept,
//! because nothing but a round may change their records (rule A3).

use std::{
    collections::BTreeSet,
    panic::{AssertUnwindSafe, resume_unwind},
    time::Duration,
};

use anyhow::{Context as _, ensure};
use cartwheel_campaign::{
    cluster_api::Cluster,
    executor::{Against, CampaignPlan, PROBE_CART, Setup, Totals},
    progress::say,
    schedule::{Planned, Schedule},
    words::counted,
    workload::{ATOMIC_BUCKET, Workload},
};
use cartwheel_checker::Verdict;
use cartwheel_client::{Bucket, ConnectError, ConnectionError, Spread, handshake::HandshakeError};
use cartwheel_environment::ZoneLatency;
use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _, stream};

use super::{
    args::{BadArguments, CampaignSpec, Running},
    context::RunContext,
    drive::{drive, unix_time},
    judge::{Observations, begin_history, check_history},
};
use crate::cluster::running::{Commands, RunningCluster, built_in_bucket};

/// The script in `--store` that heals the active fault.
const HEAL_SCRIPT: &str = "heal.sh";

/// Runs the campaign. `plan` is adapted to the cluster first.
///
/// # Errors
/// [`BadArguments`] if the flags do not fit the cluster, or it is unreachable. Any other error if
/// the results cannot be written or the carts cannot be emptied.
pub(super) async fn run(
    running: &Running,
    spec: &CampaignSpec,
    plan: &CampaignPlan,
    context: &RunContext<'_>,
) -> anyhow::Result<Totals> {
    let RunContext { dir, stop, .. } = context;
    let Running { addresses, tls, faults: file } = running.clone();
    let cluster = RunningCluster::connect(addresses, tls, plan.quiet_within, stop.clone());
    let cluster = stop.unless(cluster).await.context("interrupted")?;
    let cluster = cluster.map_err(|why| connection_error(&why))?;
    let name = built_in_bucket(plan.workload.bucket());
    let bucket = cluster.layout()?.bucket(name).cloned();
    if name == ATOMIC_BUCKET && !bucket.as_ref().is_some_and(|bucket| bucket.is_atomic) {
        let why = format!(
            "--workload cas-register needs an atomic bucket named '{name}': create it with \
             `cartwheel bucket create {name} --atomic`"
        );
        return Err(BadArguments(why).into());
    }
    let bucket = bucket.with_context(|| format!("the cluster has no bucket '{name}'"))?;
    let members = cluster.members();
    let faults = file.schedule(plan.seed, &members, spec.args.fault_every, spec.time_limit);
    let faults = faults.map_err(|why| {
        let value = cartwheel_args::format_duration(spec.time_limit);
        BadArguments::field("--time-limit", value, format!("enough time for --faults: {why}"))
    })?;
    let plan = adapt(plan, &bucket, members.len(), faults)?;
    let round_trip = cluster.round_trip().await.map_err(|why| connection_error(&why))?;
    let setup = setup(spec, &plan, &cluster.zones(), round_trip);

    dir.write_json("schedule.json", &plan.schedule)?;
    let logs = dir.join("nodes");
    std::fs::create_dir(&logs).with_context(|| logs.display().to_string())?;
    let heal_script = std::path::absolute(spec.args.store.join(HEAL_SCRIPT))?;
    let commands = Commands::new(file, logs.join("faults.log"), Some(heal_script.clone()));
    let cluster = cluster.with_commands(commands);
    announce(&cluster, &plan, &bucket);
    context.announce("", &plan);

    let recorder = begin_history(dir, &setup)?;
    let epoch = unix_time().saturating_sub(cluster.now());
    let run = AssertUnwindSafe(drive(&cluster, &plan, &recorder, context, epoch));
    let run = run.catch_unwind().await;
    // The executor does not heal after a failed command or a panic.
    let unhealed = cluster.heal().await.err().map(|error| {
        format!("a fault is still active: {error:#}; to heal it, run sh {}", heal_script.display())
    });
    unhealed.iter().for_each(|why| say(why));
    let run = run.unwrap_or_else(|panic| resume_unwind(panic));
    let mut carts = recorder.carts();
    carts.push(PROBE_CART.to_owned());

    let against = Against {
        nodes: cluster.nodes().into_iter().collect(),
        key_prefix: cluster.prefix().to_owned(),
    };
    let seen = Observations {
        unexpected_errors: unhealed.into_iter().collect(),
        against: Some(against),
        ..Observations::default()
    };
    let totals = check_history(spec, &plan, context, recorder, run, &seen)?;
    let has_carts = plan.workload.has_carts();
    let keys = if has_carts { counted(carts.len() as u64, "cart") } else { "registers".to_owned() };
    let place = format!("{keys} under {} in the bucket {name}", cluster.prefix());
    if has_carts && totals.verdict == Verdict::Valid && !spec.args.keep_data {
        let emptied = stream::iter(&carts)
            .map(|cart| cluster.empty_cart(cart, plan.timeout))
            .buffer_unordered(plan.concurrency as usize)
            .try_collect::<()>();
        let emptied = stop.unless(emptied).await.context("interrupted").flatten();
        emptied.with_context(|| format!("could not empty the {place}"))?;
        say(&format!("\nemptied the {place}"));
    } else {
        say(&format!("\nkept the {place}"));
    }
    Ok(totals)
}

/// Explains a failed connection.
fn connection_error(why: &anyhow::Error) -> BadArguments {
    let mut text = format!("--against: {why:#}");
    if let Some(ConnectError::Dial(_, cause)) = why.downcast_ref()
        && matches!(**cause, ConnectionError::Handshake(HandshakeError::Malformed(_)))
    {
        text += "; give the address of a node's --listen, not an HTTP port, or use --target to \
                 test another store";
    }
    BadArguments(text)
}

/// Checks what can be checked without the cluster.
pub(super) fn check_flags(running: &Running, spec: &CampaignSpec) -> Result<(), BadArguments> {
    if let Some(url) = running.addresses.iter().find(|address| address.contains("://")) {
        let allowed = "the HOST:PORT of a node's --listen, not a URL";
        return Err(BadArguments::field("--against", url, allowed));
    }
    if !matches!(spec.workload, Workload::Cart | Workload::CasRegister | Workload::CasSloppy) {
        let why = "the other workloads need buckets of their own";
        let allowed = format!("cart, cas-register or cas-sloppy with --against, because {why}");
        return Err(BadArguments::field("--workload", spec.workload, allowed));
    }
    let script = spec.args.store.join(HEAL_SCRIPT);
    if script.exists() {
        let script = script.display();
        let allowed = format!("no active fault of another campaign; to heal it, run sh {script}");
        return Err(BadArguments::field("--store", spec.args.store.display(), allowed));
    }
    Ok(())
}

/// Returns the plan with the bucket's quorums, the cluster's size and the user's faults.
fn adapt(
    plan: &CampaignPlan,
    bucket: &Bucket,
    nodes: usize,
    faults: Vec<Planned>,
) -> anyhow::Result<CampaignPlan> {
    let name = &bucket.name;
    ensure!(!bucket.is_closed(), "the bucket '{name}' is closed for a restore");
    let replicas = nodes.min(bucket.n.into());
    let needed = bucket.strict_r.max(bucket.strict_w).max(bucket.r).max(bucket.w);
    ensure!(
        usize::from(needed) <= replicas,
        "the quorums of the bucket '{name}' need {needed} nodes, and the cluster has {nodes}"
    );

    for (flag, quorum) in [("--r", plan.r), ("--w", plan.w)] {
        if let Some(quorum) = quorum.filter(|quorum| usize::from(*quorum) > replicas) {
            let allowed = format!("1 to {replicas}, the number of replicas in this cluster");
            return Err(BadArguments::field(flag, quorum, allowed).into());
        }
    }
    // Strict writes keep the bucket's W, which the check of failed writes would not know about.
    if let Some(w) = plan.w.filter(|w| *w < bucket.w && bucket.w > bucket.strict_w) {
        let allowed = format!("at least {}, because the bucket's W exceeds a majority", bucket.w);
        return Err(BadArguments::field("--w", w, allowed).into());
    }

    Ok(CampaignPlan {
        // A round of anti-entropy takes as long as the cluster's other data demands.
        repair_interval: None,
        n: bucket.n,
        spread: bucket.spread,
        r: plan.r.or(Some(bucket.r)),
        w: plan.w.or(Some(bucket.w)),
        nemeses: faults.first().map(|planned| planned.fault.nemesis()).into_iter().collect(),
        schedule: Schedule { nodes, faults, quiet_at_ms: Vec::new(), ..plan.schedule.clone() },
        ..plan.clone()
    })
}

/// Returns the setup for members that are in these zones, and at most `round_trip` away. The nodes
/// are assumed to have the default timers.
fn setup(spec: &CampaignSpec, plan: &CampaignPlan, zones: &[usize], round_trip: Duration) -> Setup {
    let count = zones.iter().collect::<BTreeSet<_>>().len();
    let round_trip_ms = round_trip.as_millis().try_into().unwrap_or(u32::MAX);
    let mut setup = spec.setup(&CampaignPlan {
        zone_latency: ZoneLatency(vec![round_trip_ms]),
        schedule: Schedule { zones: count, ..plan.schedule.clone() },
        ..plan.clone()
    });
    let sloppy = setup.quorums.as_mut().and_then(|quorums| quorums.sloppy.as_mut());
    if let Some(sloppy) = sloppy.filter(|_| plan.spread == Spread::Zone) {
        sloppy.domains = zones.to_vec();
    }
    setup
}

/// Prints what is tested, and where its keys are in case the harness is killed.
fn announce(cluster: &RunningCluster, plan: &CampaignPlan, bucket: &Bucket) {
    for (number, node) in cluster.nodes() {
        say(&format!("{number} is {node}"));
    }
    let r = plan.r.unwrap_or(bucket.r);
    let w = plan.w.unwrap_or(bucket.w);
    say(&format!(
        "bucket {}, N={} R={r} W={w}, keys under {}",
        bucket.name,
        plan.n,
        cluster.prefix()
    ));
}

#[cfg(test)]
mod tests {
    use cartwheel_campaign::workload::CART_BUCKET;
    use cartwheel_client::{BucketName, Kind, RestoreId};

    use super::*;
    use crate::runner::{
        Platform,
        args::tests::{resolve, with_store},
    };

    fn check(spec: &CampaignSpec) -> Result<(), BadArguments> {
        let Platform::Running(running) = &spec.platform else { panic!("--against is missing") };
        check_flags(running, spec)
    }

    #[test]
    fn flags_that_do_not_apply_are_refused_by_name() {
        for flag in ["--nodes 3", "--on simulator", "--node-option a=b"] {
            let error = resolve(&format!("--against a:1 {flag}")).expect_err(flag);
            assert!(error.contains(flag.split(' ').next().expect("a name")), "{error}");
        }
        for nemeses in ["loss", "kill,pause,partition"] {
            let refused = resolve(&format!("--against a:1 --nemesis {nemeses}"));
            assert!(refused.expect_err(nemeses).contains("--faults"));
        }
        for flags in ["--tls certs", "--faults f.toml", "--faults f.toml --nodes 3"] {
            assert!(resolve(flags).is_err(), "{flags}");
        }
        for (flag, value) in [("--workload", "lww-cart"), ("--fault-every", "1s")] {
            let spec = resolve(&format!("--against a:1 {flag} {value}"));
            let checked = spec.and_then(|spec| check(&spec).map_err(|why| why.to_string()));
            assert!(checked.expect_err(flag).contains(flag));
        }
    }

    #[test]
    fn unhealed_fault_of_an_earlier_campaign_is_refused() {
        let store = tempfile::tempdir().expect("a directory");
        let spec = with_store(store.path(), "--against a:1");
        check(&spec).expect("nothing is left");
        std::fs::write(store.path().join(HEAL_SCRIPT), "").expect("a file");
        assert!(check(&spec).expect_err("a fault is left").to_string().contains(HEAL_SCRIPT));
    }

    #[test]
    fn sloppy_writes_are_judged_by_the_clusters_own_zones_and_distance() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        std::fs::write(&file, "[[fault]]\nname = 'f'\nbegin = 'b'\nheal = 'h'").expect("written");
        let flags = format!("--against a:1 --faults {}", file.path().display());
        let spec = resolve(&flags).expect("valid flags");
        let name = BucketName::new(CART_BUCKET).expect("a valid name");
        let sloppy = |spread, round_trip_ms| {
            let bucket = Bucket { spread, ..Bucket::new(name.clone(), Kind::Cart, 3) };
            let plan = adapt(&spec.plan(1).expect("a plan"), &bucket, 4, Vec::new());
            let round_trip = Duration::from_millis(round_trip_ms);
            let setup = setup(&spec, &plan.expect("it fits"), &[0, 0, 2, 3], round_trip);
            setup.quorums.and_then(|quorums| quorums.sloppy).expect("a sloppy quorum")
        };
        assert_eq!(sloppy(Spread::Zone, 0).domains, [0, 0, 2, 3]);
        assert_eq!(sloppy(Spread::Node, 0).domains, [0, 1, 2, 3]);
        assert!(sloppy(Spread::Zone, 100).max_skipped < sloppy(Spread::Zone, 0).max_skipped);
    }

    #[test]
    fn plan_follows_the_buckets_quorums() {
        let name = BucketName::new(CART_BUCKET).expect("a valid name");
        let bucket = |n: u8, w| Bucket {
            strict_r: n.div_ceil(2),
            r: 1,
            w,
            ..Bucket::new(name.clone(), Kind::Cart, n)
        };
        let adapted = |flags, bucket, nodes| {
            let plan = resolve(flags).expect("valid flags").plan(1).expect("a plan");
            adapt(&plan, &bucket, nodes, Vec::new())
                .map(|plan| plan.quorums(plan.timeout)?.max_unavailable)
                .ok()
        };
        assert_eq!(adapted("--against a:1", bucket(5, 3), 7), Some(Some(2)));
        assert_eq!(adapted("--against a:1", bucket(3, 3), 7), Some(Some(0)));
        assert_eq!(adapted("--against a:1", bucket(3, 2), 1), None);
        let closed = Bucket { restore: RestoreId::new(1), ..bucket(3, 2) };
        assert_eq!(adapted("--against a:1", closed, 3), None);
        assert_eq!(adapted("--against a:1 --w 3", bucket(2, 2), 3), None);
        assert_eq!(adapted("--against a:1 --w 1", bucket(3, 3), 3), None);
    }
}

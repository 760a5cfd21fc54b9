//! `campaign --target`: a campaign on another store.
//!
//! The schedule is that of `--network kernel` with the same seed and flags, without the aimed
//! faults of an audit. The cart workload has only the operations that any store can implement: no
//! strict ones, and no atomic changes.

use anyhow::bail;
use cartwheel_campaign::{
    cluster_api::Cluster as _,
    executor::{CampaignPlan, FinalPhase, Run, Setup, Totals},
    fault::Nemesis,
    progress::say,
    words::{counted, listed},
    workload::Mix,
};
use cartwheel_checker::Verdict;

use super::{
    args::{BadArguments, CampaignSpec, Target},
    context::RunContext,
    drive::{drive, unix_time},
    judge::{Observations, begin_history, check_history},
};
use crate::cluster::{
    process::{Disk, DiskKind},
    third_party::TargetCluster,
};

impl Target {
    /// Runs the campaign.
    ///
    /// # Errors
    /// [`BadArguments`] if the store does not start or does not use its disks, or the adapter
    /// misbehaves. Any other error if the harness fails.
    pub(super) async fn run(
        &self,
        spec: &CampaignSpec,
        plan: &CampaignPlan,
        context: &RunContext<'_>,
    ) -> anyhow::Result<Totals> {
        let RunContext { dir, stop, .. } = context;
        let file = &self.file;
        let nemeses = plan.schedule.nemeses();
        let mix = Mix { changes: 0.0, strict: 0.0, ..plan.mix.plain() };
        let repair_interval = Some(file.repair_interval);
        let plan = CampaignPlan { mix, repair_interval, ..plan.clone() };
        let count = counted(spec.nodes.into(), "node");
        context.announce(&format!("{count} of {}, ", file.name), &plan);
        let mut notices = Vec::new();
        if spec.commands_displace_long_faults(plan.seed)? {
            let line = "the target's own faults leave no time for long faults; raise --time-limit";
            say(line);
            notices.push(line.to_owned());
        }
        let setup = Setup { fresh_reads: file.fresh_reads, ..spec.setup(&plan) };
        let recorder = begin_history(dir, &setup)?;
        let disk = DiskKind::for_nemeses(&nemeses);
        let nodes = spec.nodes.into();
        let mut cluster = TargetCluster::create(
            file.clone(),
            nodes,
            disk,
            dir.path(),
            plan.quiet_within,
            stop.clone(),
        )
        .await?;
        let run = match stop.unless(self.start(spec, &nemeses, &cluster)).await {
            None => {
                let why = "interrupted before the nodes answered".to_owned();
                Ok(Run::nothing(FinalPhase::unknown(vec![why])))
            }
            Some(Err(error)) => Err(error),
            Some(Ok(Err(why))) => Ok(Run::nothing(FinalPhase::unknown(vec![why]))),
            Some(Ok(Ok(()))) => {
                cluster.reset_clock();
                Ok(drive(&cluster, &plan, &recorder, context, unix_time()).await)
            }
        };
        cluster.stop().await;
        let run = run?;

        for line in cluster.leader_summary().into_iter().chain(cluster.adapter_notices()) {
            say(&line);
            notices.push(line);
        }
        let seen = Observations {
            network: Some(cluster.network_report()),
            unexpected_errors: cluster.unexpected_errors(),
            killed_nodes: cluster.killed_nodes(),
            target: Some(file.name.clone()),
            notices,
            ..Observations::default()
        };
        let totals = check_history(spec, &plan, context, recorder, run, &seen)?;
        let disks = cluster.into_disks();
        if totals.verdict == Verdict::Valid && !spec.args.keep_data {
            drop(disks);
            dir.remove("data")?;
        } else {
            for error in disks.into_iter().map(Disk::keep).filter_map(Result::err) {
                say(&format!("a disk was not kept: {error:#}"));
            }
        }
        Ok(totals)
    }

    /// Starts the store and tries its adapter. If one of the nemeses destroys data, it also proves
    /// that the data is in the directories that the nemesis affects. The inner error says why that
    /// proof could not run.
    async fn start(
        &self,
        spec: &CampaignSpec,
        nemeses: &[&Nemesis],
        cluster: &TargetCluster,
    ) -> anyhow::Result<Result<(), String>> {
        let name = &self.file.name;
        let started = cluster.start().await;
        started.map_err(|why| BadArguments(format!("{name} did not start: {why:#}")))?;

        let timeout = spec.args.timeout;
        let misbehaves = |why: anyhow::Error| {
            let allowed = format!("an adapter that works on the healthy cluster: {why:#}");
            BadArguments::field("--target", self.path.display(), allowed)
        };
        cluster.try_adapter(spec.workload, timeout).await.map_err(misbehaves)?;

        let destructive = [Nemesis::WIPE, Nemesis::POWER].into_iter();
        let faults: Vec<_> =
            destructive.filter(|it| nemeses.contains(it)).map(|it| it.name).collect();
        if !faults.is_empty() {
            say(&format!("checking that {name} keeps its data in $NODE_DIR"));
            let faults = listed(&faults, "and");
            let nodes = match cluster.nodes_with_data_elsewhere(spec.workload, timeout).await {
                Ok(nodes) => nodes.iter().map(ToString::to_string).collect::<Vec<_>>(),
                Err(why) => {
                    let claim = format!("{faults} would affect the data of {name}");
                    return Ok(Err(format!("cannot prove that {claim}: {why:#}")));
                }
            };
            if !nodes.is_empty() {
                bail!(BadArguments(format!(
                    "{faults} would not affect the data of {name}: after $NODE_DIR was emptied on \
                     all nodes, {} still returned a key; make {name} keep its data there",
                    listed(&nodes, "and"),
                )));
            }
        }

        cluster.warm_up(spec.workload, spec.args.concurrency, timeout).await.map_err(misbehaves)?;
        Ok(Ok(()))
    }
}

#[cfg(test)]
mod tests {
    use cartwheel_campaign::schedule::Act;

    use super::*;

    const FAULT: &str = "[[fault]]\nname = 'f'\nbegin = 'b'\nheal = 'h'";

    fn resolve(flags: &str) -> anyhow::Result<CampaignSpec> {
        resolve_with("", flags)
    }

    /// Parses flags, in which `FILE` is a target of three nodes with these further keys.
    fn resolve_with(keys: &str, flags: &str) -> anyhow::Result<CampaignSpec> {
        let file = tempfile::NamedTempFile::new()?;
        let text = format!("name='toy'\nnodes=3\nstart='s'\nready='r'\nadapter='a'\n{keys}");
        std::fs::write(&file, text)?;
        let flags = flags.replace("FILE", &file.path().to_string_lossy());
        let spec = crate::runner::args::tests::resolve(&flags).map_err(anyhow::Error::msg)?;
        spec.plan(1)?;
        Ok(spec)
    }

    #[test]
    fn schedule_equals_that_of_the_kernel_network() {
        let schedule = |flags| {
            let spec = resolve(&format!("{flags} --nemesis kill,pause,partition,loss,power"));
            let plan = spec.expect("valid flags").plan(7).expect("a plan");
            serde_json::to_string(&plan.schedule).expect("JSON")
        };
        assert_eq!(schedule("--target FILE"), schedule("--network kernel --nodes 3"));
        assert_eq!(schedule("--target FILE --nodes 5"), schedule("--network kernel"));
    }

    #[test]
    fn unsupported_flags_are_refused_by_name() {
        for (flags, name) in [
            ("--nemesis kill,corrupt", "'corrupt' needs --network proxy"),
            ("--nemesis kill,wipe", "'wipe' needs `may_lose_disks`"),
            ("--nemesis command", "'command' needs a [[fault]]"),
            ("--workload paper-cart", "--workload"),
            ("--workload cas-register", "expected cart or set, given the target's `operations`"),
            ("--w 1", "--w"),
            ("--against a:1", "--against"),
        ] {
            let error = resolve(&format!("--target FILE {flags}")).expect_err(flags).to_string();
            assert!(error.contains(name), "{error}");
        }
        for flags in ["--workload set", "--workload register", "--nemesis command"] {
            let error = resolve(flags).expect_err(flags).to_string();
            assert!(error.contains("--target"), "{error}");
        }
    }

    #[test]
    fn default_workload_follows_from_the_operations() {
        for (operations, expected) in [
            ("'get', 'put', 'cas', 'add', 'read', 'cancel'", "cart"),
            ("'add', 'read'", "set"),
            ("'get', 'put', 'cas'", "cas-register"),
            ("'get', 'put'", "register"),
        ] {
            let keys = format!("operations = [{operations}]");
            let spec = resolve_with(&keys, "--target FILE").expect(operations);
            assert_eq!(spec.workload.name(), expected);
            let cart = resolve_with(&keys, "--target FILE --workload cart");
            assert_eq!(cart.is_ok(), expected == "cart", "{operations}");
        }
    }

    #[test]
    fn wipes_between_quiet_points_reach_the_declared_number_and_never_exceed_it() {
        for may_lose in [1, 2] {
            let keys = format!("may_lose_disks = {may_lose}\nquiet = 'q'\n{FAULT}");
            let flags = "--target FILE --nodes 5 --time-limit 2m --nemesis wipe,kill,command";
            let spec = resolve_with(&keys, flags).expect("valid flags");
            for seed in 0..20 {
                let schedule = spec.plan(seed).expect("a plan").schedule;
                let disks = |at: usize| schedule.faults[at].fault.cost().disks;
                let is_wipe = |act| matches!(act, Act::Begin(at) if disks(at) > 0);
                let acts = schedule.acts();
                let spans = acts.split(|timed| timed.act == Act::Quiet);
                let wipes = spans.map(|span| span.iter().filter(|it| is_wipe(it.act)).count());
                assert_eq!(wipes.max(), Some(may_lose), "seed {seed}");
                schedule.check(&spec.schedule_params()).expect("it can be replayed");
            }
        }
    }

    #[test]
    fn two_commands_leave_room_for_the_long_isolation() {
        let keys = format!("{FAULT}\n{}", FAULT.replace("'f'", "'g'"));
        let spec = resolve_with(&keys, "--target FILE").expect("valid flags");
        for seed in 0..20 {
            let schedule = spec.plan(seed).expect("a plan").schedule;
            let first = schedule.faults.iter().find(|it| it.fault.nemesis() != Nemesis::COMMAND);
            assert!(first.is_some_and(|it| it.for_ms >= 12_000), "seed {seed}");
            schedule.check(&spec.schedule_params()).expect("it can be replayed");
        }
    }

    #[test]
    fn commands_run_by_default_and_overlap_no_other_fault() {
        let schedule = |flags, seed| {
            resolve_with(FAULT, flags).expect("valid flags").plan(seed).expect("a plan").schedule
        };
        for seed in 0..20 {
            let faults = schedule("--target FILE", seed).faults;
            let count = faults.partition_point(|it| it.fault.nemesis() == Nemesis::COMMAND);
            let last = &faults[count - 1];
            assert!(last.at_ms + last.for_ms < faults[count].at_ms, "seed {seed}");
        }
        let without = schedule("--target FILE --nemesis kill,pause,partition", 1);
        assert_eq!(without.nemeses(), Nemesis::DEFAULT);
    }
}

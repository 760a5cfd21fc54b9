//! The flags that choose a variant of Dynamo and measure it: `--n`, `--without`, `--lose-disks` and
//! `--measure`.

use cartwheel_campaign::{
    executor::{CampaignPlan, majority},
    fault::Nemesis,
    schedule::{MIN_MEMBERS, Schedule},
    workload::Workload,
};
use cartwheel_protocol::{Mechanism, bucket::Spread};
use cartwheel_report::Promise;

use super::{BadArguments, CampaignSpec, Nemeses};
use crate::cluster::process::option_without;

/// The flags that ask for other faults than those of the standard schedule.
const FAULT_FLAGS: [&str; 6] =
    ["--nemesis", "--fault-every", "--fault-for", "--long-cut", "--single-faults", "--schedule"];

impl CampaignSpec {
    /// Returns the campaign with the workload and the nemeses that these flags imply.
    pub(super) fn with_configuration_applied(mut self) -> Result<Self, BadArguments> {
        if self.lacks(Mechanism::VectorClocks) {
            if !self.workload.has_carts() {
                let allowed = "other mechanisms, or a workload with carts";
                return Err(BadArguments::field("--without", Mechanism::VectorClocks, allowed));
            }
            self.workload = Workload::LwwCart;
        }
        if self.has_standard_schedule() {
            let standard = [Nemesis::KILL, Nemesis::PARTITION, Nemesis::WIPE];
            self.nemesis = Nemeses(Nemesis::all().filter(|it| standard.contains(it)).collect());
        }
        Ok(self)
    }

    /// Checks that these flags fit the others.
    pub(super) fn check_configuration(&self) -> Result<(), BadArguments> {
        let n = self.args.n;
        if self.typed.is_given("--n") && u16::from(n) > self.nodes {
            let allowed = format!("1 to {}, the number of nodes", self.nodes);
            return Err(BadArguments::field("--n", n, allowed));
        }
        for (flag, quorum) in [("--r", self.args.r), ("--w", self.w)] {
            // A running cluster has its own N.
            if let Some(quorum) = quorum.filter(|it| *it > n && self.against().is_empty()) {
                let allowed = format!("1 to {n}, the replication factor (--n)");
                return Err(BadArguments::field(flag, quorum, allowed));
            }
        }

        for (switch, _) in self.args.without.iter().copied().filter_map(option_without) {
            let mut options = self.args.node_option.iter();
            if let Some((name, value)) = options.find(|(name, _)| name.replace('_', "-") == switch)
            {
                let allowed = "another option, because --without sets this one";
                return Err(BadArguments::field(
                    "--node-option",
                    format!("{name}={value}"),
                    allowed,
                ));
            }
        }

        if self.args.measure && !self.workload.has_carts() {
            let allowed = "a workload with carts, because --measure counts additions";
            return Err(BadArguments::field("--workload", self.workload, allowed));
        }
        if self.has_standard_schedule() && usize::from(self.nodes) < MIN_MEMBERS {
            let allowed =
                format!("at least {MIN_MEMBERS} for the faults of --measure, or --nemesis");
            return Err(BadArguments::field("--nodes", self.nodes, allowed));
        }
        Ok(())
    }

    /// Whether the faults are those of [`Schedule::standard`].
    pub(super) fn has_standard_schedule(&self) -> bool {
        self.args.measure && !FAULT_FLAGS.iter().any(|flag| self.typed.is_given(flag))
    }

    /// Whether the replicas' repair is timed. They may be unable to converge before that.
    pub(super) fn is_measured(&self) -> bool {
        self.args.measure || !self.args.without.is_empty()
    }

    fn lacks(&self, mechanism: Mechanism) -> bool {
        self.args.without.contains(&mechanism)
    }

    /// Returns N, R and W.
    pub(in crate::runner) fn quorums_of_clients(&self) -> [u8; 3] {
        let n = self.args.n;
        [n, self.args.r.unwrap_or(majority(n)), self.w.unwrap_or(majority(n))]
    }

    /// Whether a partition may lose a majority of its owners, so that replacing them needs
    /// `--accept-loss`.
    pub(in crate::runner) fn accepts_losses(&self, schedule: &Schedule) -> bool {
        self.platform.target().is_none()
            && schedule.max_lost_disks() >= majority(self.args.n).into()
    }

    /// Whether the faults lose as many disks as a write has copies.
    pub(in crate::runner) fn may_lose_all_copies(&self, plan: &CampaignPlan) -> bool {
        let [n, _, w] = self.quorums_of_clients();
        let copies = if plan.mix.strict > 0.0 { w.min(majority(n)) } else { w };
        // Guarantees: "and the loss of W − 1 disks"
        plan.schedule.max_lost_disks() >= copies.into()
    }

    /// Returns the promises of the default configuration that this one does not make under its
    /// faults.
    pub(in crate::runner) fn waived_promises(&self, plan: &CampaignPlan) -> Vec<Promise> {
        let mut waived = Vec::new();
        // Guarantees: "otherwise all W copies may be in one zone"
        let loses_a_zone =
            plan.spread == Spread::Node && plan.nemeses.contains(&Nemesis::ZONE_DESTROY);
        // Guarantees: "Any write in a last-write-wins bucket"
        if self.may_lose_all_copies(plan) || loses_a_zone || plan.workload == Workload::LwwCart {
            waived.extend([Promise::NoLoss, Promise::NoResurrection, Promise::FreshStrictReads]);
        } else if plan.workload == Workload::PaperCart {
            // The client merges siblings by union, as in the paper.
            waived.push(Promise::NoResurrection);
        }
        // Guarantees: "By default a write needs any W reachable nodes"
        if self.lacks(Mechanism::SloppyQuorums) {
            waived.push(Promise::Writable);
        }
        waived
    }
}

pub(super) fn parse_mechanism(text: &str) -> Result<Mechanism, String> {
    let names = Mechanism::ALL.map(Mechanism::name);
    Mechanism::named(text).ok_or_else(|| cartwheel_args::unknown_name("mechanism", text, &names))
}

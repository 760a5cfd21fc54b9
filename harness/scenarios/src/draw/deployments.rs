//! Deployments in generated scenarios: machines that start empty, with seeds that never change.
//!
//! One service is installed and bootstrapped, often beside another that has the same node names.
//! Its machines then suffer a few kinds of faults. Most strike the same *victim*, because startup
//! goes wrong when one node's history is longer than what a stale seed knows of it. Two
//! coincidences that independent faults would hardly produce are planned as a whole: seeds in both
//! clusters before the faults, and rebuilt seeds after them.

use cartwheel_environment::rng::Rng;
use cartwheel_protocol::mutants::Mutant;
use cartwheel_simulator::{
    Network, Settings,
    deployment::{Action, Address, Name, Seed, Service, Step},
};

use crate::Scenario;

/// The service that suffers the faults.
const OWN: Service = Service(1);
/// The other service on the same network.
const FOREIGN: Service = Service(2);

/// A kind of fault, or of an operator's intervention.
#[derive(Clone, Copy)]
enum Fault {
    Restart,
    Wipe,
    Corrupt,
    LoseIdentity,
    RollBack,
    Move,
    /// All machines restart at new addresses, while some stay down for a while.
    MoveAll,
    Hang,
    Cut,
    Join,
    /// A new machine takes the name of one that has failed or left, and perhaps its address.
    Namesake,
    /// A node leaves, and then restarts with its old command line.
    Leave,
    /// A node leaves or is removed, and the other service may get its address.
    Decommission,
    /// The job that bootstraps the cluster runs again.
    Init,
}

/// The kinds of faults. Those that call for a replacement occur twice.
const FAULTS: [Fault; 18] = [
    Fault::Restart,
    Fault::Wipe,
    Fault::Wipe,
    Fault::Corrupt,
    Fault::Corrupt,
    Fault::LoseIdentity,
    Fault::LoseIdentity,
    Fault::RollBack,
    Fault::Move,
    Fault::MoveAll,
    Fault::Hang,
    Fault::Cut,
    Fault::Join,
    Fault::Namesake,
    Fault::Namesake,
    Fault::Leave,
    Fault::Decommission,
    Fault::Init,
];

/// A machine, as the planner last left it.
#[derive(Clone, Copy)]
struct Machine {
    number: usize,
    name: Name,
    address: Address,
}

/// The steps of a deployment while they are drawn.
struct Planner<'a> {
    rng: &'a mut Rng,
    now_ms: u64,
    steps: Vec<Step>,
    /// The machines of [`OWN`] that are in use.
    machines: Vec<Machine>,
    /// The index of the machine that most faults strike.
    victim: usize,
    /// The seeds in the command line that new machines of [`OWN`] get.
    seeds: Vec<Seed>,
    /// The number of machines so far.
    installed: usize,
    /// The last address that was handed out.
    last_address: Address,
}

impl Scenario {
    /// Draws the steps of a deployment. Those of a clone come from `clone_rng`.
    pub(crate) fn draw_deployment(&mut self, rng: &mut Rng, clone_rng: &mut Rng) {
        let mut planner = Planner {
            rng,
            now_ms: 0,
            steps: Vec::new(),
            machines: Vec::new(),
            victim: 0,
            seeds: Vec::new(),
            installed: 0,
            last_address: Address(0),
        };
        if planner.rng.chance(0.35) {
            planner.install_own(None);
            planner.add_stray_seed();
        } else if planner.rng.chance(0.4) {
            // The other cluster still dials an address that is reused.
            let foreign = [1, 2, 3].map(|name| planner.new_machine(Name(name)));
            planner.install_foreign(&foreign);
            let reused = planner.pick(&foreign);
            let is_reused = planner.rng.chance(0.7);
            if is_reused && planner.rng.chance(0.7) {
                // Its dials would block every `init`, so they resume only afterwards.
                for machine in foreign {
                    planner.interrupt(machine, 5_000, Action::Cut, Action::Reconnect);
                }
            }
            planner.install_own(is_reused.then_some(reused));
        } else {
            planner.install_own(None);
        }
        let faults_from_ms = planner.now_ms;
        planner.add_faults();
        if planner.rng.chance(0.3) {
            planner.rebuild_seeds();
        }
        planner.rng = clone_rng;
        if planner.rng.chance(0.5) {
            planner.add_clone(faults_from_ms);
        }
        self.deployment = planner.steps;
        self.deployment.sort_by_key(|step| step.at_ms);
    }

    /// Returns the settings of the deployment's clusters. Only membership needs to be quick.
    pub(crate) fn deployment_settings(&self, mutant: Option<Mutant>) -> Settings {
        let network = self.cluster.network.unwrap_or(Network::SOUND);
        Settings {
            forks: self.fork.iter().map(|fork| (fork.from_us, fork.number)).collect(),
            gossip_every_ms: 400,
            suspect_after: 4,
            network: Network { bytes_per_s: None, ..network },
            mutant,
            ..Settings::new(self.seed, 0)
        }
    }
}

impl Planner<'_> {
    /// Installs and bootstraps the other service.
    fn install_foreign(&mut self, machines: &[Machine; 3]) {
        for machine in machines {
            self.install(0, *machine, FOREIGN, vec![Seed::Service(FOREIGN)]);
        }
        self.add(500, machines[0], Action::Init { expect: 3, despite_silence: false });
        self.now_ms += 3_000;
    }

    /// Installs the machines of [`OWN`], and runs `init` at several of them at once.
    fn install_own(&mut self, reused: Option<Machine>) {
        let count = self.rng.between(3, 5) as u8;
        self.machines = (1..=count).map(|name| self.new_machine(Name(name))).collect();
        if let Some(old) = reused {
            let namesake = usize::from(old.name.0) - 1;
            let heir = if self.rng.chance(0.5) { namesake } else { self.any_index() };
            self.machines[heir].address = old.address;
        }
        self.seeds = self.draw_seeds();
        for machine in self.machines.clone() {
            let after_ms = self.rng.below(1_000);
            // The first machine had nobody to name as a seed.
            let is_seedless = machine.name == Name(1) && self.rng.chance(0.15);
            let seeds = if is_seedless { Vec::new() } else { self.seeds.clone() };
            self.install(after_ms, machine, OWN, seeds);
        }

        // Each round of `init` is a retry, in case the one before was refused.
        let expect = if self.rng.chance(0.5) { count.into() } else { 1 };
        self.now_ms += self.rng.between(300, 1_500);
        for callers in [self.rng.between(1, 3), self.rng.between(1, 2), 1] {
            for _ in 0..callers {
                let after_ms = self.rng.below(40);
                let machine = self.pick(&self.machines.clone());
                self.add(after_ms, machine, Action::Init { expect, despite_silence: false });
            }
            self.now_ms += 1_000;
        }
        self.victim = self.any_index();
    }

    /// Draws a seed list for the machines that are in use: addresses, their names, or one name.
    fn draw_seeds(&mut self) -> Vec<Seed> {
        let count = self.rng.between(1, 3) as usize;
        let machines = self.machines.iter().take(count);
        match self.rng.below(3) {
            0 => machines.map(|machine| Seed::Address(machine.address)).collect(),
            1 => machines.map(|machine| Seed::Machine(machine.number)).collect(),
            _ => vec![Seed::Service(OWN)],
        }
    }

    /// Damages the store of a joiner, one of whose seeds has passed to the other service. That has
    /// a namesake which is down, and the only seed of its own that it reaches may have missed it.
    fn add_stray_seed(&mut self) {
        let joiner = self.new_machine(Name(self.installed as u8 + 1));
        let foreign = [Name(1), Name(2), joiner.name].map(|name| self.new_machine(name));
        let [stale, current] = [self.machines[0], self.machines[1]];
        let seeds = [stale, current, foreign[1]].map(|seed| Seed::Address(seed.address));
        if self.rng.chance(0.9) {
            self.add(0, stale, Action::Cut);
        }
        self.install(0, joiner, OWN, seeds.into());
        self.now_ms += self.rng.between(500, 2_000);
        // The joiner's dials would block the other service's `init`.
        self.interrupt(joiner, 1_000, Action::Stop, Action::Start);
        self.install_foreign(&foreign);

        let for_ms = self.rng.between(4_000, 8_000);
        for machine in [joiner, stale, foreign[0], foreign[1]] {
            self.interrupt(machine, for_ms, Action::Cut, Action::Reconnect);
        }
        self.interrupt(foreign[2], for_ms, Action::Stop, Action::Start);
        let damage = if self.rng.chance(0.85) {
            Action::LoseIdentity
        } else {
            self.pick(&[Action::Corrupt, Action::Wipe])
        };
        self.add(0, joiner, damage);
        self.now_ms += for_ms;

        // Without the stray seed, the joiner can be replaced, and holds up no later change.
        if self.rng.chance(0.7) {
            self.add(0, foreign[1], Action::Retire);
        }
        self.machines.push(joiner);
    }

    /// Wipes the seeds, perhaps after their removal, and repeats `init` beside the other members.
    fn rebuild_seeds(&mut self) {
        let machines = self.machines.clone();
        let (mut seeds, others) = machines.split_at(self.seeds.len());
        // The operator overrides the members' silence, but a seed that keeps its store refuses.
        let despite_silence = self.rng.chance(0.4);
        if despite_silence {
            others.iter().for_each(|other| self.add(0, *other, Action::Cut));
            if let [wiped @ .., last] = seeds
                && !wiped.is_empty()
            {
                self.add(0, *last, Action::Corrupt);
                seeds = wiped;
            }
        }
        if self.rng.chance(0.3) {
            for seed in seeds {
                self.interrupt(*seed, 5_000, Action::Stop, Action::Start);
                self.add(0, *seed, Action::Remove);
            }
            self.now_ms += 4_000;
        }
        seeds.iter().for_each(|seed| self.add(0, *seed, Action::Wipe));

        // `init --if-needed` first waits 7 s. The last step keeps the faults in force meanwhile.
        self.now_ms += self.rng.between(7_000, 9_000);
        let mut asked = seeds[0];
        if self.rng.chance(0.5) {
            // No member dials a new machine that is not a seed.
            asked = self.new_machine(Name(self.installed as u8 + 1));
            self.install(0, asked, OWN, self.seeds.clone());
        }
        self.add(0, asked, Action::Init { expect: seeds.len(), despite_silence });
        self.add(4_000, seeds[0], Action::Start);
    }

    /// Starts a clone beside its original, at some time since `from_ms`. The original goes on, or
    /// is stopped for a while: at once, or when it may have committed more.
    fn add_clone(&mut self, from_ms: u64) {
        self.now_ms = self.rng.between(from_ms, self.now_ms);
        let original = self.pick(&self.machines.clone());
        let clone = self.new_machine(original.name);
        self.install_later(clone);
        self.add(0, clone, Action::Clone { original: original.number });

        let later_ms = self.rng.between(100, 5_000);
        if let Some(after_ms) = self.pick(&[None, Some(0), Some(later_ms), Some(later_ms)]) {
            self.now_ms += after_ms;
            let for_ms = self.rng.between(100, 10_000);
            self.interrupt(original, for_ms, Action::Stop, Action::Start);
        }
    }

    fn add_faults(&mut self) {
        let mut kinds = FAULTS.to_vec();
        self.rng.shuffle(&mut kinds);
        kinds.truncate(self.rng.between(2, 6) as usize);
        // The first machine is a seed in every list, and now stays in its first view.
        if self.machines.len() > 3 && self.rng.chance(0.5) {
            self.add(0, self.machines[0], Action::Hang);
        }

        let max_pause_ms = self.pick(&[2_000, 8_000, 8_000]);
        for _ in 0..self.rng.between(2, 8) {
            let index = if self.rng.chance(0.7) { self.victim } else { self.any_index() };
            let kind = self.pick(&kinds);
            self.add_fault(kind, index);
            // A machine that has needed a new node often damages that node's store too.
            let is_renewed = matches!(kind, Fault::Corrupt | Fault::LoseIdentity | Fault::Namesake);
            if is_renewed && self.rng.chance(0.4) {
                self.now_ms += self.rng.between(3_000, 8_000);
                self.add_fault(Fault::LoseIdentity, index);
            }
            self.now_ms += self.rng.between(100, max_pause_ms);
        }
        // This keeps the last fault in force for as long as the others.
        self.add(0, self.machines[self.victim], Action::Start);
    }

    fn add_fault(&mut self, kind: Fault, index: usize) {
        let machine = self.machines[index];
        let for_ms = self.rng.between(100, 10_000);
        match kind {
            Fault::Restart => self.interrupt(machine, for_ms, Action::Stop, Action::Start),
            Fault::Hang => self.interrupt(machine, 2 * for_ms, Action::Hang, Action::Resume),
            Fault::Cut => self.interrupt(machine, for_ms, Action::Cut, Action::Reconnect),
            Fault::Wipe => self.add(0, machine, Action::Wipe),
            Fault::Corrupt => self.add(0, machine, Action::Corrupt),
            Fault::LoseIdentity => self.add(0, machine, Action::LoseIdentity),
            Fault::RollBack => self.interrupt(machine, for_ms, Action::Snapshot, Action::RollBack),
            Fault::Move => self.readdress(index),
            Fault::MoveAll => {
                for index in 0..self.machines.len() {
                    let down_ms = self.rng.below(for_ms);
                    self.interrupt(self.machines[index], down_ms, Action::Stop, Action::Start);
                    self.readdress(index);
                }
            }
            Fault::Join => {
                let joiner = self.new_machine(Name(self.installed as u8 + 1));
                self.victim = self.machines.len();
                self.machines.push(joiner);
                self.install_later(joiner);
            }
            Fault::Namesake => {
                if self.rng.chance(0.5) {
                    self.add(0, machine, Action::Leave);
                    self.now_ms += for_ms;
                }
                self.add(0, machine, Action::Retire);
                self.machines[index] = self.new_machine(machine.name);
                if self.rng.chance(0.5) {
                    self.machines[index].address = machine.address;
                }
                self.install_later(self.machines[index]);
            }
            Fault::Leave => {
                self.add(0, machine, Action::Leave);
                self.add(for_ms, machine, Action::Stop);
                self.add(for_ms, machine, Action::Start);
            }
            Fault::Decommission => self.decommission(index, for_ms),
            Fault::Init => {
                let despite_silence = self.rng.chance(0.3);
                self.add(0, machine, Action::Init { expect: 1, despite_silence });
            }
        }
    }

    fn decommission(&mut self, index: usize, after_ms: u64) {
        if self.machines.len() <= 3 {
            return;
        }
        let machine = self.machines.remove(index);
        self.victim = self.any_index();
        let way = self.pick(&[Action::Leave, Action::Remove]);
        self.interrupt(machine, after_ms, way, Action::Retire);
        if self.rng.chance(0.5) {
            let heir = Machine { address: machine.address, ..self.new_machine(machine.name) };
            self.install(after_ms, heir, FOREIGN, vec![Seed::Service(FOREIGN)]);
        }
    }

    /// Installs a further machine of [`OWN`]. Its seeds may be newer than those of the others.
    fn install_later(&mut self, machine: Machine) {
        let seeds = if self.rng.chance(0.7) { self.seeds.clone() } else { self.draw_seeds() };
        self.install(0, machine, OWN, seeds);
    }

    fn install(&mut self, after_ms: u64, machine: Machine, service: Service, seeds: Vec<Seed>) {
        let Machine { name, address, .. } = machine;
        let joins = self.rng.chance(0.97);
        self.add(after_ms, machine, Action::Install { name, address, service, seeds, joins });
    }

    fn readdress(&mut self, index: usize) {
        self.last_address.0 += 1;
        self.machines[index].address = self.last_address;
        self.add(0, self.machines[index], Action::Move { address: self.last_address });
    }

    fn new_machine(&mut self, name: Name) -> Machine {
        self.installed += 1;
        self.last_address.0 += 1;
        Machine { number: self.installed - 1, name, address: self.last_address }
    }

    fn interrupt(&mut self, machine: Machine, for_ms: u64, first: Action, then: Action) {
        self.add(0, machine, first);
        self.add(for_ms, machine, then);
    }

    fn add(&mut self, after_ms: u64, machine: Machine, action: Action) {
        self.steps.push(Step { at_ms: self.now_ms + after_ms, machine: machine.number, action });
    }

    fn any_index(&mut self) -> usize {
        self.rng.below(self.machines.len() as u64) as usize
    }

    fn pick<T: Clone>(&mut self, values: &[T]) -> T {
        self.rng.pick(values).expect("there are values").clone()
    }
}

#[cfg(test)]
mod tests {
    use cartwheel_simulator::deployment::Deployment;

    use super::*;

    /// The checks of a decision would pass in deployments that never make it.
    #[test]
    fn deployments_pass_and_reach_every_outcome() {
        let mut missing = vec![
            "is bootstrapping one",
            "sets aside its store",
            "erases its store",
            "members confirm its view",
            "is being dialled",
            "gets its current store back",
            "is also running as node",
            "may serve in its original's place",
            "exits: Unusable",
            "has contacted a waiting node",
            "its seeds belong to different clusters",
            "refused a bootstrap request: no seed has a cluster",
            "refused a bootstrap request: seed 192.0.2.2:7400 is up",
        ];
        for scenario in (0..3_000).map(Scenario::draw).filter(|it| !it.deployment.is_empty()) {
            let deployment =
                Deployment::run(scenario.deployment_settings(None), &scenario.deployment);
            assert_eq!(deployment.violation(), None, "seed {}", scenario.seed);
            missing.retain(|text| deployment.log().iter().all(|(_, line)| !line.contains(text)));
            if missing.is_empty() {
                return;
            }
        }
        panic!("no deployment has {missing:?}");
    }
}

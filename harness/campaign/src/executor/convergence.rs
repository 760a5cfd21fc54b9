//! Convergence: waiting until the store has repaired its replicas by itself.
//!
//! The cluster is *settled* when it reports no pending work. A cart is *quiet* when all owners
//! (primary replicas) store the same object and no other node stores a copy or a hint. Only local
//! copies are read here, because a quorum read would trigger read repair. A black-box store has no
//! local reads, so a node's copy is whatever a read through that node returns.
//!
//! The cas workloads have no carts, and rely on the cluster's own report.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher, Hash},
    time::Duration,
};

use cartwheel_checker::cart::Item;
use futures::stream::{self, StreamExt as _};

use crate::{
    cluster_api::{Action, LocalCopy},
    executor::{
        Campaign,
        final_phase::{CHECK_EVERY, FINAL_TRIES, MAX_NAMED},
    },
    fault::NodeNumber,
    workload::{CallOptions, Stored},
};

/// The longest pause between two surveys. Pauses grow, because repair yields to requests.
const MAX_PAUSE: Duration = Duration::from_secs(2);

/// The copies of all carts, by key.
pub(super) type Survey = BTreeMap<String, Copies>;

/// What the members returned for one cart.
#[derive(Debug, Default)]
pub(super) struct Copies {
    /// The nodes that should store the cart: all members of a black-box store.
    pub(super) owners: Vec<NodeNumber>,
    /// The copies of the members that answered.
    pub(super) answers: BTreeMap<NodeNumber, Replica>,
    /// The errors of the other members.
    pub(super) failures: BTreeMap<NodeNumber, String>,
}

/// The outcome of [`Campaign::watch`].
#[derive(Clone, Copy, Debug)]
pub(super) struct Watched {
    /// Whether not one copy has changed for a whole `quiet_within`.
    pub(super) is_stuck: bool,
    /// When a copy was last seen to change, or else when the watch began.
    pub(super) last_change: Duration,
}

/// One member's copy of a cart.
#[derive(Debug)]
pub(super) struct Replica {
    /// The items, in the order of their ids.
    pub(super) items: Box<[ItemHash]>,
    copy: Option<LocalCopy>,
}

/// The hashes of an item. A survey holds every copy of every item, and only compares them.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) struct ItemHash {
    add_id: u64,
    whole: u64,
}

impl Replica {
    fn new(stored: Stored) -> Self {
        let hashed = |item: &Item| ItemHash { add_id: hash(&item.add_id), whole: hash(item) };
        Self { items: stored.items.iter().map(hashed).collect(), copy: stored.copy }
    }

    /// Whether the copy has this addition.
    pub(super) fn has(&self, add_id: &str) -> bool {
        let add_id = hash(add_id);
        self.items.iter().any(|item| item.add_id == add_id)
    }
}

impl ItemHash {
    /// Whether the item is this addition.
    pub(super) fn is(self, add_id: &str) -> bool {
        self.add_id == hash(add_id)
    }
}

fn hash(value: impl Hash) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(value)
}

impl Copies {
    /// Returns the reason why the cart is not quiet, if it is not.
    pub(super) fn problem(&self) -> Option<String> {
        let failure = self.failures.first_key_value();
        let failure = failure.map(|(node, error)| format!("no copy from {node}: {error}"));
        failure.or_else(|| self.difference()).or_else(|| self.leftover())
    }

    /// Names two owners whose copies differ.
    pub(super) fn difference(&self) -> Option<String> {
        let mut copies = self.of_owners();
        let (first, expected) = copies.next()?;
        let (other, _) = copies
            .find(|(_, copy)| copy.items != expected.items || digest(copy) != digest(expected))?;
        Some(format!("the copies of {first} and {other} differ"))
    }

    /// Names a node that has yet to hand off or drop its copy.
    pub(super) fn leftover(&self) -> Option<String> {
        self.answers.iter().find_map(|(node, shown)| {
            let copy = shown.copy.as_ref()?;
            if copy.hint_targets > 0 {
                return Some(format!(
                    "{node} has a pending handoff to {} of the owners",
                    copy.hint_targets
                ));
            }
            let is_left = copy.is_stored && !self.owners.contains(node);
            is_left.then(|| format!("non-owner {node} still stores a copy"))
        })
    }

    /// Whether every member answered, and no hint has anything that all owners lack.
    pub(super) fn is_complete_on_owners(&self) -> bool {
        let is_on_an_owner = |node: &NodeNumber| {
            self.of_owners().any(|(_, copy)| digest(copy) == digest(&self.answers[node]))
        };
        self.failures.is_empty() && self.replicas().iter().all(is_on_an_owner)
    }

    /// Returns the copies of the owners that answered.
    pub(super) fn of_owners(&self) -> impl Iterator<Item = (&NodeNumber, &Replica)> {
        self.answers.iter().filter(|(node, _)| self.owners.contains(node))
    }

    /// Returns the owners that answered, and the other nodes that store a copy.
    pub(super) fn replicas(&self) -> Vec<NodeNumber> {
        let replicas = self.answers.iter().filter(|(node, shown)| {
            self.owners.contains(node) || shown.copy.as_ref().is_some_and(|copy| copy.is_stored)
        });
        replicas.map(|(node, _)| *node).collect()
    }
}

fn digest(shown: &Replica) -> Option<&str> {
    shown.copy.as_ref().map(|copy| copy.digest.as_str())
}

impl Campaign<'_> {
    /// Waits for convergence at a quiet point, while clients are paused and no fault is active. On
    /// timeout, returns the reasons why the cluster is not quiet.
    pub(super) async fn quiet_point(&self) -> Vec<String> {
        let deadline = self.cluster.now() + self.plan.quiet_within;
        if let Err(error) = self.cluster.ready().await {
            return vec![format!("{error:#}")];
        }
        let mut unsettled = self.wait_until_settled(deadline).await;
        // The cluster reports only on running nodes, and one that has exited may lack its data.
        let mut exited = self.cluster.members();
        exited.retain(|node| self.cluster.down_since(*node).is_some());
        unsettled.extend(exited.iter().map(|node| format!("{node} has exited")));
        if !unsettled.is_empty() || !self.plan.workload.has_carts() {
            return unsettled;
        }
        let mut survey = self.first_survey().await;
        self.watch(&mut survey, |copies| copies.problem().is_some()).await;
        self.not_quiet(&survey)
    }

    /// Waits until the cluster is settled. Returns the problems that remain at the deadline.
    pub(super) async fn wait_until_settled(&self, deadline: Duration) -> Vec<String> {
        let mut reported = Vec::new();
        let mut on_wait = |waits_for: &[String]| {
            if waits_for != reported {
                self.recorder.nemesis(self.cluster.now(), "waits-for", waits_for.join("; "));
                reported = waits_for.to_vec();
            }
        };
        loop {
            let left = deadline.saturating_sub(self.cluster.now());
            let mut unsettled = self.cluster.unsettled(left, &mut on_wait).await;
            if unsettled.is_empty() {
                return unsettled;
            }
            on_wait(&unsettled);
            if self.cluster.now() >= deadline {
                let seconds = self.plan.quiet_within.as_secs();
                unsettled.truncate(MAX_NAMED);
                unsettled.insert(0, format!("cluster not settled within {seconds} s"));
                return unsettled;
            }
            self.cluster.sleep_until(self.cluster.now() + CHECK_EVERY).await;
        }
    }

    /// Reads all copies of all carts, once the clients' requests have ended.
    pub(super) async fn first_survey(&self) -> Survey {
        // A request that its client abandoned may stay in progress for one more timeout.
        self.cluster.sleep_until(self.cluster.now() + self.plan.timeout).await;
        self.survey(self.recorder.carts()).await
    }

    /// Updates the carts that `is_pending` selects until there are none, or until the copies are
    /// stuck. Gives up if they still change after the first `quiet_within`.
    pub(super) async fn watch(
        &self,
        survey: &mut Survey,
        is_pending: fn(&Copies) -> bool,
    ) -> Watched {
        let Campaign { cluster, plan, .. } = *self;
        let began = cluster.now();
        let mut changed = began;
        let mut surveyed = began;
        let mut watched: Vec<String> = survey.keys().cloned().collect();
        // Reads that alternate between stuck replicas are no progress, so only new states count.
        let mut seen = BTreeSet::new();

        while survey.values().any(is_pending) {
            for cart in &watched {
                for (node, shown) in &survey[cart].answers {
                    let state = (shown.items.clone(), digest(shown).map(str::to_owned));
                    if seen.insert((cart.clone(), *node, state)) {
                        changed = cluster.now();
                    }
                }
            }

            let is_stuck = surveyed >= changed + plan.quiet_within;
            if is_stuck || changed >= began + plan.quiet_within {
                return Watched { is_stuck, last_change: changed };
            }

            watched.retain(|cart| is_pending(&survey[cart]));
            let pause = ((cluster.now() - began) / 4).clamp(CHECK_EVERY, MAX_PAUSE);
            cluster.sleep_until(cluster.now() + pause).await;
            surveyed = cluster.now();
            survey.extend(self.survey(watched.clone()).await);
        }
        Watched { is_stuck: false, last_change: surveyed }
    }

    /// Reads every member's copy of these carts.
    pub(super) async fn survey(&self, carts: Vec<String>) -> Survey {
        let errors = &RefCell::default();
        let reads = carts.into_iter().map(|cart| async move {
            let copies = self.copies(&cart, errors).await;
            (cart, copies)
        });
        stream::iter(reads).buffer_unordered(self.plan.concurrency as usize).collect().await
    }

    /// Reads every member's copy of a cart. `errors` has each node's errors since its last answer.
    /// A node that keeps failing is skipped, because it could cost a timeout per cart.
    async fn copies(
        &self,
        cart: &str,
        errors: &RefCell<BTreeMap<NodeNumber, Vec<String>>>,
    ) -> Copies {
        let mut members = self.cluster.members();
        let mut copies = Copies::default();
        match self.cluster.owners(self.plan.workload.bucket(), cart).await {
            Ok(owners) => copies.owners = owners,
            Err(error) => {
                let error = format!("the owners are not known: {error:#}");
                copies.failures = members.into_iter().map(|node| (node, error.clone())).collect();
                return copies;
            }
        }
        // Owners come last, so that a hint which is handed off meanwhile is seen at least once.
        members.retain(|node| !copies.owners.contains(node));
        members.extend(&copies.owners);
        for node in members {
            let repeated = errors.borrow().get(&node).and_then(|all| all.get(FINAL_TRIES).cloned());
            let copy = match repeated {
                Some(error) => Err(error),
                None => self.copy(cart, node).await,
            };
            match copy {
                Ok(shown) => {
                    errors.borrow_mut().remove(&node);
                    copies.answers.insert(node, Replica::new(shown));
                }
                Err(error) => {
                    errors.borrow_mut().entry(node).or_default().push(error.clone());
                    copies.failures.insert(node, error);
                }
            }
        }
        copies
    }

    /// Reads one node's copy of a cart, with sorted items.
    pub(super) async fn copy(&self, cart: &str, node: NodeNumber) -> Result<Stored, String> {
        if self.cluster.down_since(node).is_some() {
            return Err("the node has exited".to_owned());
        }
        let is_black_box = self.cluster.is_black_box();
        let action = if is_black_box { Action::Read } else { Action::ReadLocal };
        let options = CallOptions { strict: is_black_box, ..self.only_at(node) };
        let shown = self.plan.workload.show(self.cluster, cart, action, options).await;
        let mut shown = shown.map_err(|error| error.message)?;
        if shown.copy.is_none() && !is_black_box {
            return Err("the response has no replica metadata".to_owned());
        }
        shown.items.sort();
        Ok(shown)
    }

    /// Describes those of `carts` that are not quiet.
    pub(super) fn not_quiet<'a>(
        &self,
        carts: impl IntoIterator<Item = (&'a String, &'a Copies)>,
    ) -> Vec<String> {
        let mut problems: Vec<_> = carts
            .into_iter()
            .filter_map(|(cart, copies)| Some(format!("{cart}: {}", copies.problem()?)))
            .collect();
        let count = problems.len();
        if count > 0 {
            let seconds = self.plan.quiet_within.as_secs();
            problems.truncate(MAX_NAMED);
            problems.insert(0, format!("{count} of the carts not quiet within {seconds} s"));
        }
        problems
    }
}

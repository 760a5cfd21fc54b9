//! The final report: classifies the additions and computes the verdict.

use std::{cmp::Reverse, collections::BTreeMap};

use super::{
    addition::{Addition, ReadKind, Watch},
    checker::CartChecker,
    results::{Anomaly, Class, Diverged, Results},
    rules::Finding,
    state::Cart,
    timeline::Moment,
};
use crate::{format::ReadError, history::cart::CartOperation, verdict::Verdict};

/// The maximum number of anomalies per class that are described in detail. All are counted.
const MAX_DESCRIBED: usize = 100;
/// The maximum number of stale additions that are described in detail.
const WORST_STALE: usize = 8;
/// The maximum number of carts that the error message lists.
const MAX_NAMED: usize = 5;

/// Ends the check and returns its results.
pub(crate) fn report(mut checker: CartChecker) -> Results {
    checker.finish();
    let mut found = std::mem::take(&mut checker.found);
    found.retain(|finding| !is_unreplicated_removal(&checker, finding));
    let mut recovered = Vec::new();
    for (position, cart) in checker.carts.list.iter().enumerate() {
        for addition in 0..cart.additions.len() as u32 {
            let state = &cart.additions[addition as usize];
            let mut add = |class, promised, read| {
                found.push(Finding { class, cart: position as u32, addition, promised, read });
            };
            if let Some(read) = proof_of_loss(&checker, cart, state) {
                add(Class::Lost, state.acknowledged, read);
            } else if let Some((promised, read)) = state.stale {
                add(Class::Stale, promised, read);
            }
            let failed = state.attempts > 0 && state.attempts == state.failed_attempts;
            if state.returned && failed {
                add(Class::Denied, Moment::NEVER, Moment::NEVER);
            } else if state.returned && state.attempts > 0 && !was_acknowledged(state) {
                // Guarantees: "Its outcome is unknown, and it may appear later."
                recovered.push(cart.add_id(addition).to_owned());
            }
        }
    }
    fill(checker, &found, recovered)
}

/// Ends the check at a read error. Returns the results of a truncated history, which is never
/// valid, and passes on any other error.
pub(crate) fn report_until(
    mut checker: CartChecker,
    error: ReadError,
) -> Result<Results, ReadError> {
    let ReadError::Truncated { .. } = error else { return Err(error) };
    checker.truncate();
    let results = report(checker);
    let valid = results.valid.and(Verdict::Unknown);
    Ok(Results { valid, error: Some(error.to_string()), ..results })
}

/// Returns whether an addition was acknowledged, even if only by a write that is excused.
fn was_acknowledged(state: &Addition) -> bool {
    state.is_acknowledged() || state.excused
}

/// Returns whether an addition was acknowledged, cannot have been cancelled, and is in no final
/// read. It is then either lost or unknown.
fn is_absent(state: &Addition) -> bool {
    state.is_acknowledged() && state.is_required() && !state.in_final_read
}

/// Counts the required additions that a final read returned, but no node's last one. They are
/// unknown: the cart was still changing, so its reads were not final.
fn vanished_count(cart: &Cart) -> u64 {
    let vanished = cart.additions.iter().zip(0..).filter(|(state, addition)| {
        state.is_acknowledged()
            && state.is_required()
            && state.in_final_read
            && cart.last_reads.values().all(|read| read.binary_search(addition).is_err())
    });
    vanished.count() as u64
}

/// Returns the final read that proves an addition lost: it began after the acknowledgement, and
/// every node that could not be read was already down when the addition was first attempted.
///
/// Guarantees: "An acknowledged write has been fsynced on W different nodes."
fn proof_of_loss(checker: &CartChecker, cart: &Cart, state: &Addition) -> Option<Moment> {
    let read =
        cart.last_final_read.filter(|read| is_absent(state) && state.acknowledged < *read)?;
    let is_later = |time| checker.timeline.is_after(state.attempted, time);
    cart.unread_nodes().all(|failed| failed.down_since.is_some_and(is_later)).then_some(read)
}

/// Returns whether a resurrection may be a removal that has not reached every replica. That is
/// divergence if another replica lacks the item, and unknown if one could not be read.
///
/// Guarantees: "Once replicas have converged, a removed addition stays removed."
fn is_unreplicated_removal(checker: &CartChecker, finding: &Finding) -> bool {
    let cart = &checker.carts.list[finding.cart as usize];
    if finding.class != Class::Resurrected
        || cart.strict_resurrections.contains_key(&finding.addition)
    {
        return false;
    }
    let holders =
        cart.copies.iter().filter(|copy| copy.returned.binary_search(&finding.addition).is_ok());
    (1..cart.copies.len()).contains(&holders.count()) || cart.unread_nodes().next().is_some()
}

/// Returns whether a cart has final reads from several nodes, whatever they returned.
fn is_compared(cart: &Cart) -> bool {
    cart.copies.len() > 1 || cart.node_reads.len() > 1
}

/// Returns whether the final reads through two nodes differ, and no replicas were compared. That
/// shows neither convergence nor divergence.
///
/// Guarantees: "A default (sloppy) read can be answered by fallbacks"
fn is_undecided(cart: &Cart) -> bool {
    let reads = || cart.node_reads.values();
    cart.copies.len() <= 1 && reads().any(|read| Some(read) != reads().next())
}

fn fill(mut checker: CartChecker, found: &[Finding], mut recovered: Vec<String>) -> Results {
    recovered.sort_unstable();
    let names = |class| names(&checker, found, class);
    let lost = names(Class::Lost);
    let resurrected = names(Class::Resurrected);
    let phantom = names(Class::Phantom);
    let duplicated = names(Class::Duplicated);
    let denied = names(Class::Denied);
    let stale_strict = names(Class::StaleStrict);
    let unseen = names(Class::Unseen);
    let misreported = names(Class::Misreported);
    let stale = names(Class::Stale);

    let diverged = diverged(&checker);
    let unread = unread(&checker);
    let worst_stale = worst_stale(&checker, found);
    let acknowledged_count = count(&checker, was_acknowledged);
    let error = explain(&checker, count(&checker, Addition::is_acknowledged), &unread);

    let sound =
        [&lost, &resurrected, &phantom, &duplicated, &denied, &stale_strict, &unseen, &misreported]
            .into_iter()
            .all(Vec::is_empty)
            && diverged.is_empty();
    let vanished: u64 = checker.carts.list.iter().map(vanished_count).sum();
    let unknown_count = count(&checker, is_absent) - lost.len() as u64 + vanished;
    let compared_count = checker.carts.list.iter().filter(|cart| is_compared(cart)).count() as u64;
    let is_all_compared = compared_count == checker.carts.list.len() as u64 && error.is_none();
    let described: Vec<_> = found.iter().map(|found| describe(&checker, found)).collect();
    let conclusive = if error.is_none() { Verdict::Valid } else { Verdict::Unknown };

    Results {
        valid: Verdict::from_bool(sound).and(conclusive),
        error,
        attempt_count: count(&checker, |state| state.attempts > 0),
        acknowledged_count,
        required_count: count(&checker, |state| state.is_acknowledged() && state.is_required()),
        excused: checker.waits.excused,
        unknown_count,
        lost_count: (!lost.is_empty() || unknown_count == 0).then_some(lost.len() as u64),
        lost,
        resurrected_count: resurrected.len() as u64,
        resurrected,
        phantom_count: phantom.len() as u64,
        phantom,
        duplicated_count: duplicated.len() as u64,
        duplicated,
        denied_count: denied.len() as u64,
        denied,
        recovered_count: recovered.len() as u64,
        recovered,
        compared_count,
        diverged_count: (!diverged.is_empty() || is_all_compared).then_some(diverged.len() as u64),
        diverged,
        stale_strict_count: stale_strict.len() as u64,
        stale_strict,
        unseen_count: unseen.len() as u64,
        unseen,
        misreported_count: misreported.len() as u64,
        misreported,
        shown: checker.shown.counts,
        fresh_reads: false,
        stale_count: stale.len() as u64,
        stale,
        worst_stale_latency_ms: worst_stale.iter().filter_map(|s| s.latency_ms).max().unwrap_or(0),
        worst_stale,
        anomalies: first_violations(&described),
        described,
        ops: CartOperation::ALL.map(CartOperation::name).into_iter().zip(checker.counts).collect(),
        cart_count: checker.carts.list.len() as u64,
        unread_count: unread.len() as u64,
        availability: std::mem::take(&mut checker.gaps).finish(),
    }
}

fn count(checker: &CartChecker, which: impl Fn(&Addition) -> bool) -> u64 {
    let additions = checker.carts.list.iter().flat_map(|cart| &cart.additions);
    additions.filter(|state| which(state)).count() as u64
}

fn names(checker: &CartChecker, found: &[Finding], class: Class) -> Vec<String> {
    let mut names: Vec<_> = found
        .iter()
        .filter(|found| found.class == class)
        .map(|found| checker.carts.list[found.cart as usize].add_id(found.addition).to_owned())
        .collect();
    names.sort_unstable();
    names
}

/// Returns the reason why the history is inconclusive, if it is.
fn explain(checker: &CartChecker, acknowledged_count: u64, unread: &[u32]) -> Option<String> {
    if acknowledged_count == 0 {
        let when = if checker.waits.excused.is_some() { " outside a wait" } else { "" };
        return Some(format!("no addition was acknowledged{when}"));
    }
    let names = |which: fn(&Cart) -> bool| -> Vec<&str> {
        checker.carts.list.iter().filter(|cart| which(cart)).map(|cart| &*cart.name).collect()
    };
    let failed = names(|cart| !cart.failed_final_reads.is_empty());
    let undecided = names(is_undecided);
    let vanished = names(|cart| vanished_count(cart) > 0);
    let unread: Vec<&str> =
        unread.iter().map(|cart| &*checker.carts.list[*cart as usize].name).collect();
    let reasons = [
        (unread, "have no final read after their last acknowledgement"),
        (failed, "have final reads that failed and were not retried"),
        (undecided, "have final reads that differ between nodes"),
        (vanished, "have additions that vanished between final reads"),
    ];
    let (carts, what) = reasons.into_iter().find(|(carts, _)| !carts.is_empty())?;
    let named = carts[..carts.len().min(MAX_NAMED)].join(", ");
    let more = if carts.len() > MAX_NAMED { ", …" } else { "" };
    Some(format!("{} carts {what}: {named}{more}", carts.len()))
}

/// Returns the carts that have no final read after one of their acknowledged additions.
fn unread(checker: &CartChecker) -> Vec<u32> {
    let unread = |cart: &Cart| {
        let is_covered = |state: &Addition| {
            state.in_final_read
                || cart.last_final_read.is_some_and(|read| state.acknowledged < read)
        };
        cart.additions.iter().any(|state| state.is_acknowledged() && !is_covered(state))
    };
    let carts = checker.carts.list.iter().enumerate();
    carts.filter(|(_, cart)| unread(cart)).map(|(number, _)| number as u32).collect()
}

fn diverged(checker: &CartChecker) -> Vec<Diverged> {
    let mut diverged: Vec<_> =
        checker.carts.list.iter().filter_map(|cart| differences(checker, cart)).collect();
    diverged.sort_unstable_by(|a, b| a.cart.cmp(&b.cart));
    diverged
}

/// Compares the owners' local replicas of a cart, and returns their differences, if any.
fn differences(checker: &CartChecker, cart: &Cart) -> Option<Diverged> {
    let mut holders: BTreeMap<u32, Vec<u32>> = BTreeMap::new();
    for copy in &cart.copies {
        for addition in &copy.returned {
            let nodes = holders.entry(*addition).or_default();
            if nodes.last() != Some(&copy.node) {
                nodes.push(copy.node);
            }
        }
    }
    holders.retain(|_, nodes| nodes.len() < cart.copies.len());

    // Compare digests too: a difference in hidden state can surface after a later merge or retry.
    let digests = cart.copies.iter().filter_map(|copy| Some((copy.node, copy.digest.as_deref()?)));
    let mut digests: BTreeMap<u32, &str> = digests.collect();
    if digests.values().all(|digest| digests.values().next() == Some(digest)) {
        digests.clear();
    }

    if holders.is_empty() && digests.is_empty() {
        return None;
    }

    let name = |node: &u32| checker.nodes[*node as usize].clone();
    let names = |nodes: Vec<u32>| {
        let mut names: Vec<_> = nodes.iter().map(name).collect();
        names.sort_unstable();
        names
    };
    Some(Diverged {
        cart: cart.name.to_string(),
        nodes: names(cart.copies.iter().map(|copy| copy.node).collect()),
        digests: digests.iter().map(|(node, digest)| (name(node), (*digest).to_owned())).collect(),
        differing: holders
            .into_iter()
            .map(|(addition, nodes)| (cart.add_id(addition).to_owned(), names(nodes)))
            .collect(),
        witnesses: indexes(checker, cart.copies.iter().map(|copy| copy.read)),
    })
}

fn describe(checker: &CartChecker, found: &Finding) -> Anomaly {
    let cart = &checker.carts.list[found.cart as usize];
    Anomaly {
        class: found.class,
        cart: cart.name.to_string(),
        add_id: cart.add_id(found.addition).to_owned(),
        promised_index: checker.timeline.index(found.promised),
        read_index: checker.timeline.index(found.read),
        latency_ms: checker.timeline.between(found.promised, found.read).map(|ns| ns / 1_000_000),
        witnesses: witnesses(checker, cart, found),
    }
}

/// Returns the events that prove an anomaly.
fn witnesses(checker: &CartChecker, cart: &Cart, found: &Finding) -> Vec<u64> {
    let state = &cart.additions[found.addition as usize];
    let mut moments = vec![found.promised];
    match found.class {
        Class::Lost => {
            // The first of the reads that have missed it ever since tells when it vanished.
            if let Watch::Missing(read) = state.watches[ReadKind::Any as usize] {
                moments.push(checker.invocation(read));
            }
            // Without its retry, a failed final read would leave the loss unknown.
            moments.extend(cart.retries.iter().chain([&found.read]));
        }
        Class::Resurrected => {
            if let Some(strict_read) = cart.strict_resurrections.get(&found.addition) {
                moments.push(*strict_read);
            } else {
                // The replicas agree, so this is no removal that has yet to reach one of them.
                moments.extend(cart.copies.iter().map(|copy| copy.read));
                moments.extend(cart.retries.iter().chain([&found.read]));
            }
        }
        Class::Denied => moments.push(checker.invocation(state.first_returned_in)),
        Class::Phantom
        | Class::Duplicated
        | Class::StaleStrict
        | Class::Unseen
        | Class::Misreported
        | Class::Stale => moments.push(found.read),
    }
    indexes(checker, moments.into_iter())
}

/// Returns the distinct indexes of these events in ascending order.
fn indexes(checker: &CartChecker, moments: impl Iterator<Item = Moment>) -> Vec<u64> {
    let mut indexes: Vec<_> = moments.filter_map(|moment| checker.timeline.index(moment)).collect();
    indexes.sort_unstable();
    indexes.dedup();
    indexes
}

fn first_violations(described: &[Anomaly]) -> Vec<Anomaly> {
    let mut counts: BTreeMap<Class, usize> = BTreeMap::new();
    let mut anomalies = Vec::new();
    for anomaly in described.iter().filter(|anomaly| anomaly.class.is_violation()) {
        let already = counts.entry(anomaly.class).or_default();
        if *already < MAX_DESCRIBED {
            anomalies.push(anomaly.clone());
        }
        *already += 1;
    }
    anomalies.sort_by_key(|anomaly| (anomaly.class, anomaly.read_index));
    anomalies
}

fn worst_stale(checker: &CartChecker, found: &[Finding]) -> Vec<Anomaly> {
    let latency = |found: &&Finding| checker.timeline.between(found.promised, found.read);
    let mut stale: Vec<_> = found.iter().filter(|found| found.class == Class::Stale).collect();
    stale.sort_by_key(|found| Reverse(latency(found)));
    stale.into_iter().take(WORST_STALE).map(|found| describe(checker, found)).collect()
}

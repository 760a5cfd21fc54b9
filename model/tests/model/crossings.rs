//! The crossings let each kind of client operation meet each background transfer of its key.

use std::{
    collections::{BTreeSet, HashSet},
    hash::{BuildHasher, RandomState},
};

use cartwheel_model::{
    presets::Preset,
    world::{World, action::Action},
};
use cartwheel_protocol::ReplicationPath::{self, *};

/// Each operation, and the part of its request that tells it from the others.
const OPERATIONS: [(&str, &str); 5] = [
    ("get", ": get "),
    ("put", ": put "),
    ("delete", ": delete "),
    ("add", " +"),
    ("cancel", " -"),
];

/// Returns the background transfers that copy objects by a path. A new path must be listed here.
fn transfers_by(path: ReplicationPath) -> &'static [&'static str] {
    match path {
        Replicated | Hinted => &[],
        HandedOff => &["handoff", "drain", "barrier"],
        Repaired => &["read-repair"],
        Exchanged => &["anti-entropy"],
        CaughtUp => &["catch-up"],
        Recovered => &["recovery"],
    }
}

/// Searches a preset for states in which a node may get `request` while a copy or its offer is in
/// flight by `path`. Returns which ends of the transfer such nodes are.
fn ends_that_get(preset: &Preset, request: &str, path: ReplicationPath) -> BTreeSet<&'static str> {
    let mut ends = BTreeSet::new();
    let hasher = RandomState::new();
    let mut seen = HashSet::new();
    let mut open = vec![World::new(preset.world(), None)];
    while ends.len() < 2
        && let Some(world) = open.pop()
    {
        for action in world.enabled() {
            let mut next = world.clone();
            next.apply(action, &mut ());
            if seen.insert(hasher.hash_one(&next)) {
                open.push(next);
            }

            let Action::Invoke { at, .. } = action else { continue };
            for (packet, index) in world.network().packets().iter().zip(0..) {
                if packet.message.copies(packet.to).is_some_and(|(by, _)| by == path)
                    && world.line(action).contains(request)
                {
                    let delivery = world.line(Action::Deliver(index));
                    ends.extend(delivery.contains(&format!("n{}→", at + 1)).then_some("sender"));
                    ends.extend(delivery.contains(&format!("→n{}", at + 1)).then_some("receiver"));
                }
            }
        }
    }
    ends
}

#[test]
fn each_operation_meets_each_transfer_at_its_sender_and_its_receiver() {
    let mut missing = Vec::new();
    for path in [HandedOff, Repaired, Exchanged, CaughtUp, Recovered] {
        for transfer in transfers_by(path) {
            for (operation, request) in OPERATIONS {
                let name = format!("{transfer}+{operation}");
                let ends = ends_that_get(Preset::named(&name).expect("a crossing"), request, path);
                if ends.len() < 2 {
                    missing.push((name, ends));
                }
            }
        }
    }
    assert_eq!(missing, [], "these presets reach only the listed ends");
}

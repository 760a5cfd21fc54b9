//! Stories: the generated sequences of reads and writes.

use std::collections::BTreeMap;

use proptest::{
    bool::weighted,
    collection::vec,
    option,
    prelude::*,
    sample::{Index, select},
};
use serde_json::{Value as Json, json};

use super::{
    document::Document,
    history::{Clock, DAY},
};
use crate::{
    expression::{self, Change, Scope},
    value::{Attributes, Value},
};

/// The number of writers.
pub(super) const WRITERS: usize = 3;
/// Clocks show even seconds and items expire in odd ones, so the two are never equal.
const MAX_TICK: u64 = 8;

const NUMBER: &[&str] = &[
    "ADD @ :number",
    "SET @ = @ + :number",
    "SET @ = :number",
    "REMOVE @",
    "SET @ = if_not_exists(@, :seven) + :number",
    "SET @ = if_not_exists(@, :number)",
    "SET @ = @ - :number",
    "SET @ = :number + @",
];
const SET: &[&str] = &[
    "ADD @ :x",
    "ADD @ :own",
    "DELETE @ :x",
    "ADD @ :yz",
    "DELETE @ :yz",
    "SET @ = :xy",
    "REMOVE @",
    "SET @ = if_not_exists(@, :xy)",
];
const LIST: &[&str] = &[
    "SET @ = list_append(if_not_exists(@, :empty_list), :list)",
    "SET @ = list_append(@, :list)",
    "SET @ = :list",
    "REMOVE @",
    "SET @ = list_append(:list, @)",
    "SET @ = list_append(:list, if_not_exists(@, :digits))",
    "SET @ = if_not_exists(@, :list)",
    "SET @[0] = :number",
    "SET @[9] = :number",
    "SET @[5] = :seven",
    "REMOVE @[0]",
    "REMOVE @[1]",
];
const MAP: &[&str] = &[
    "SET @ = if_not_exists(@, :empty_map)",
    "ADD @.s :own",
    "SET @ = :map",
    "SET @.k = :number",
    "REMOVE @.k",
    "SET @ = :empty_map",
    "REMOVE @",
];
const EXPIRY: &[&str] =
    &["SET @ = :expiry", "SET @ = if_not_exists(@, :expiry)", "REMOVE @", "SET a = :number"];
const COPY: &[&str] = &[
    "SET @ = :number",
    "SET @ = n",
    "SET @ = if_not_exists(n, :seven)",
    "SET @ = n + :number",
    "SET @ = :number - @",
    "SET @ = list_append(l, l)",
    "SET n = @",
];

/// Actions, and the path that takes the place of `@` in them. The first two, mostly additions, are
/// drawn more often.
type Family = (&'static [&'static str], &'static str);

/// Families that a story draws most of its actions from, so that they collide.
const TOPICS: &[&[Family]] = &[
    &[(NUMBER, "n")],
    &[(SET, "s")],
    &[(LIST, "l")],
    &[(MAP, "m")],
    &[(MAP, "m"), (NUMBER, "m.n")],
    &[(MAP, "m"), (SET, "m.s")],
    &[(MAP, "m"), (LIST, "m.l")],
    &[(EXPIRY, "ttl"), (NUMBER, "n")],
    &[(EXPIRY, "ttl"), (SET, "s")],
    &[(EXPIRY, "ttl"), (LIST, "l"), (MAP, "m")],
    &[(COPY, "a"), (NUMBER, "n")],
    &[(NUMBER, "n"), (NUMBER, "a")],
    &[(NUMBER, "n"), (SET, "n"), (LIST, "n")],
];

/// A run of the model on one record.
#[derive(Clone, Debug)]
pub(super) struct Story {
    pub(super) has_sort_key: bool,
    pub(super) steps: Vec<Step>,
}

/// One read, and what a writer commits on the basis of it.
#[derive(Clone, Debug)]
pub(super) struct Step {
    pub(super) writer: usize,
    pub(super) clock: Clock,
    pub(super) read: Read,
    pub(super) work: Work,
    /// Whether the commit is acknowledged. If not, a strict read may miss it.
    pub(super) is_acknowledged: bool,
    /// Whether a cart first refuses the commit because its ids are too old (rule T1).
    pub(super) is_below_floor: bool,
}

/// The earlier commits that a read has merged. Bit `n` of a mask stands for commit `n`.
#[derive(Clone, Copy, Debug)]
pub(super) enum Read {
    /// All acknowledged commits, and those in the mask.
    Strict(u16),
    /// The commits in the mask.
    Sloppy(u16),
}

#[derive(Clone, Debug)]
pub(super) enum Work {
    /// Several writes on one read (rule G8), or none.
    Writes(Vec<Attempt>),
    Sweep,
}

#[derive(Clone, Debug)]
pub(super) enum Attempt {
    First(Order),
    /// The writer's previous write again, with the same id.
    Retry,
}

/// A write that a client orders.
#[derive(Clone, Debug)]
pub(super) struct Order {
    /// Whether it is for the second item of a cart. Tables without a sort key ignore this.
    pub(super) is_for_second_item: bool,
    /// The value of `:expiry`.
    pub(super) expiry: u64,
    pub(super) operation: Operation,
}

#[derive(Clone, Debug)]
pub(super) enum Operation {
    Update(Vec<String>),
    Put { is_filled: bool, expires: bool },
    Delete,
}

/// Stories of concurrent writers: any read, any clock, retries and lost acknowledgements.
pub(super) fn concurrent() -> impl Strategy<Value = Story> {
    let of_topic = |topic| {
        let attempt =
            prop_oneof![5 => order(topic).prop_map(Attempt::First), 1 => Just(Attempt::Retry)];
        let steps = vec(step(attempt), 1..=6);
        // Readers at the end see everything, everything acknowledged, and anything.
        let last = (clock(), clock(), any::<u16>()).prop_map(|(first, second, mask)| {
            let timeless = Clock { is_cluster_time: false, ..first };
            [
                Step::plain(timeless, Read::Strict(u16::MAX), Vec::new()),
                Step::plain(first, Read::Strict(0), Vec::new()),
                Step::plain(second, Read::Sloppy(mask), Vec::new()),
            ]
        });
        (option::weighted(0.6, weighted(0.2)), steps, last)
    };
    let topics = TOPICS.iter().map(|topic| of_topic(topic));
    (any::<bool>(), prop::strategy::Union::new(topics)).prop_map(
        |(has_sort_key, (first, steps, last))| {
            let first = first.map(|expires| {
                let operation = Operation::Put { is_filled: true, expires };
                let order = Order { is_for_second_item: false, expiry: 9, operation };
                let clock = Clock { second: 2, is_cluster_time: true };
                Step::plain(clock, Read::Strict(0), vec![Attempt::First(order)])
            });
            Story { has_sort_key, steps: first.into_iter().chain(steps).chain(last).collect() }
        },
    )
}

/// Stories in which every write reads all earlier ones. Either the cluster's time advances and
/// items expire, or the writers have arbitrary clocks of their own.
pub(super) fn sequential() -> impl Strategy<Value = Story> {
    let of_topic = |topic| vec(step(order(topic).prop_map(Attempt::First)), 1..=12);
    let steps = prop::strategy::Union::new(TOPICS.iter().map(|topic| of_topic(topic)));
    (any::<bool>(), any::<bool>(), steps).prop_map(|(has_sort_key, is_cluster_time, mut steps)| {
        let mut seconds: Vec<u64> = steps.iter().map(|step| step.clock.second).collect();
        if is_cluster_time {
            seconds.sort_unstable();
        }
        for (step, second) in steps.iter_mut().zip(seconds) {
            step.clock = Clock { second, is_cluster_time };
            step.read = match step.read {
                Read::Strict(_) => Read::Strict(u16::MAX),
                Read::Sloppy(_) => Read::Sloppy(u16::MAX),
            };
        }
        let last = steps.last().map(|last| Step::plain(last.clock, last.read, Vec::new()));
        Story { has_sort_key, steps: steps.into_iter().chain(last).collect() }
    })
}

/// Stories that are too rare for a short random run. In each, a cart has a late attempt.
pub(super) fn late_attempts() -> [Story; 6] {
    let clock = |second| Clock { second, is_cluster_time: true };
    let write = |writer, mask, operation| {
        let order = Order { is_for_second_item: false, expiry: 9, operation };
        Step { writer, ..Step::plain(clock(2), Read::Sloppy(mask), vec![Attempt::First(order)]) }
    };
    let first = |writer, mask, action: &str| {
        write(writer, mask, Operation::Update(vec![action.to_owned()]))
    };
    let retry = |mask| Step::plain(clock(4), Read::Sloppy(mask), vec![Attempt::Retry]);
    let reader = |mask| Step::plain(clock(6), Read::Strict(mask), Vec::new());
    // The late attempt holds the only copy of another write.
    let carries = vec![
        first(0, 0, "SET a = :number"),
        first(1, 0, "ADD s :x"),
        first(2, 0b01, "SET n = :number"),
        retry(0b10),
        reader(0),
    ];
    // Only an unacknowledged write makes the attempt late, and a reader cancels it.
    let is_cancelled = vec![
        first(0, 0, "ADD s :x"),
        Step { is_acknowledged: false, ..first(1, 0b1, "SET a = :number") },
        retry(0),
        reader(u16::MAX),
        reader(0),
    ];
    // The late attempt overwrites an edit that has replaced an attribute of the `PutItem`.
    let overwrites = vec![
        write(1, 0, Operation::Put { is_filled: true, expires: false }),
        first(1, 0b1, "SET a = :number"),
        first(0, 0b11, "SET a = :number"),
        retry(0),
        write(1, 0b1000, Operation::Delete),
        reader(0),
    ];
    // Without any retry: a reader that misses the second commit sees the first write's number entry
    // cancelled and its state entry live.
    let both = Operation::Update(vec!["ADD n :number".to_owned(), "SET a = :number".to_owned()]);
    let seems_late = vec![
        write(0, 0, both),
        Step { is_acknowledged: false, ..first(0, 0b1, "ADD n :number") },
        first(0, 0b11, "SET n = :number"),
        write(0, 0b111, Operation::Put { is_filled: false, expires: false }),
        reader(0),
        Step::plain(clock(6), Read::Sloppy(0b1_0000), Vec::new()),
    ];
    // The late attempt cancels what has replaced the first one, and overwrites it.
    let replaces = |operation: Operation| {
        vec![
            write(0, 0, operation.clone()),
            write(1, 0b1, operation),
            first(2, 0b11, "ADD s :x"),
            retry(0b100),
            reader(0),
        ]
    };
    let replaces_item = replaces(Operation::Put { is_filled: false, expires: false });
    let replaces_attribute = replaces(Operation::Update(vec!["SET a = :number".to_owned()]));
    [carries, is_cancelled, overwrites, seems_late, replaces_item, replaces_attribute]
        .map(|steps| Story { has_sort_key: true, steps })
}

/// Stories in which an overwrite is attempted again after it was overwritten in turn.
pub(super) fn repeated_overwrites() -> Vec<Story> {
    let clock = Clock { second: 2, is_cluster_time: true };
    let first =
        |operation| vec![Attempt::First(Order { is_for_second_item: false, expiry: 9, operation })];
    let put = || Operation::Put { is_filled: false, expires: false };
    let steps = [Operation::Delete, put()].map(|operation| {
        vec![
            Step::plain(clock, Read::Strict(0), first(operation)),
            Step { writer: 1, ..Step::plain(clock, Read::Strict(0), first(put())) },
            Step::plain(clock, Read::Strict(0), vec![Attempt::Retry]),
            // The retry's own commit suffices to recognize a third attempt.
            Step::plain(clock, Read::Sloppy(0b100), vec![Attempt::Retry]),
        ]
    });
    steps.into_iter().flat_map(in_both_tables).collect()
}

/// Stories in which an item is renewed in time, and a write that has missed that finds it expired.
pub(super) fn missed_renewals() -> Vec<Story> {
    let clock = |second| Clock { second, is_cluster_time: true };
    let add = |second, mask, action: &str, expiry| {
        let operation = Operation::Update(vec!["ADD n :number".to_owned(), action.to_owned()]);
        let order = Order { is_for_second_item: false, expiry, operation };
        Step::plain(clock(second), Read::Sloppy(mask), vec![Attempt::First(order)])
    };
    let steps = EXPIRY.iter().map(|action| {
        vec![
            add(2, 0, "SET ttl = :expiry", 5),
            add(4, 0b1, "SET ttl = :expiry", 15),
            add(6, 0b1, &action.replace('@', "ttl"), 17),
            Step::plain(clock(8), Read::Strict(0), Vec::new()),
        ]
    });
    steps.flat_map(in_both_tables).collect()
}

fn in_both_tables(steps: Vec<Step>) -> [Story; 2] {
    [false, true].map(|has_sort_key| Story { has_sort_key, steps: steps.clone() })
}

/// Stories in which an acknowledged edit has no effect, as the rules permit. They occur about once
/// in a million random ones.
pub(super) fn superseded_edits() -> [Story; 2] {
    let clock = |second| Clock { second, is_cluster_time: true };
    let first = |second, mask, operation| {
        let order = Order { is_for_second_item: false, expiry: 3, operation };
        Step::plain(clock(second), Read::Sloppy(mask), vec![Attempt::First(order)])
    };
    let update =
        |actions: &[&str]| Operation::Update(actions.iter().map(|&text| text.into()).collect());
    let timeless = Clock { is_cluster_time: false, ..clock(2) };
    let reader = || Step::plain(timeless, Read::Strict(0), Vec::new());
    // Only the late attempt has a default for `m`, because the one that counts has read a value.
    let late_default = vec![
        first(2, 0, Operation::Put { is_filled: true, expires: false }),
        first(2, 0b1, update(&["ADD n :number", "SET m = if_not_exists(m, :empty_map)"])),
        Step { writer: 1, ..first(2, 0b11, Operation::Delete) },
        Step::plain(clock(2), Read::Sloppy(0), vec![Attempt::Retry]),
        reader(),
    ];
    // The last addition, which may have expired, drops the first. The default then finds no set.
    let dropped_element = vec![
        first(2, 0, update(&["ADD s :x"])),
        first(4, 0, update(&["SET s = if_not_exists(s, :xy)"])),
        first(8, 0, update(&["ADD s :x", "SET ttl = :expiry"])),
        reader(),
    ];
    [
        Story { has_sort_key: true, steps: late_default },
        Story { has_sort_key: false, steps: dropped_element },
    ]
}

fn step(attempt: impl Strategy<Value = Attempt> + Clone) -> impl Strategy<Value = Step> {
    let read = prop_oneof![
        3 => any::<u16>().prop_map(Read::Strict),
        2 => Just(Read::Sloppy(0)),
        3 => (1..5_u16).prop_map(|commits| Read::Sloppy((1 << commits) - 1)),
        3 => any::<u16>().prop_map(Read::Sloppy),
    ];
    let work = prop_oneof![
        8 => vec(attempt.clone(), 1).prop_map(Work::Writes),
        1 => vec(attempt, 2..=3).prop_map(Work::Writes),
        1 => Just(Work::Sweep),
    ];
    let faults = (weighted(0.2), weighted(0.1));
    (0..WRITERS, clock(), read, work, faults, weighted(0.7)).prop_map(
        |(writer, mut clock, read, work, (is_lost, is_below_floor), is_late_sweep)| {
            // A sweep leaves recent expiries and deletions alone.
            if is_late_sweep && matches!(work, Work::Sweep) {
                clock.second += 2 * DAY;
            }
            Step { writer, clock, read, work, is_acknowledged: !is_lost, is_below_floor }
        },
    )
}

fn clock() -> impl Strategy<Value = Clock> {
    (1..=MAX_TICK, weighted(0.1), weighted(0.15)).prop_map(|(tick, is_days_later, is_own)| Clock {
        second: 2 * tick + if is_days_later { 2 * DAY } else { 0 },
        is_cluster_time: !is_own,
    })
}

fn order(topic: &'static [Family]) -> impl Strategy<Value = Order> + Clone {
    let family = prop_oneof![6 => select(topic), 1 => select(TOPICS.concat())];
    let action =
        (family, weighted(0.6), any::<Index>()).prop_map(|((actions, path), is_any, index)| {
            index.get(if is_any { actions } else { &actions[..2] }).replace('@', path)
        });
    let operation = prop_oneof![
        9 => vec(action.clone(), 1).prop_map(Operation::Update),
        3 => vec(action, 2..=3).prop_map(Operation::Update),
        1 => (any::<bool>(), weighted(0.3))
            .prop_map(|(is_filled, expires)| Operation::Put { is_filled, expires }),
        1 => Just(Operation::Delete),
    ];
    (weighted(0.1), 1..=MAX_TICK, operation).prop_map(|(is_for_second_item, tick, operation)| {
        Order { is_for_second_item, expiry: 2 * tick + 1, operation }
    })
}

impl Step {
    /// Returns a step of the first writer without faults.
    pub(super) fn plain(clock: Clock, read: Read, attempts: Vec<Attempt>) -> Self {
        let work = Work::Writes(attempts);
        Self { writer: 0, clock, read, work, is_acknowledged: true, is_below_floor: false }
    }
}

impl Order {
    /// Returns the attributes of a `PutItem` that is the story's write number `write`.
    pub(super) fn attributes(&self, write: usize, is_filled: bool, expires: bool) -> Attributes {
        let mut attributes = vec![("a", ":number")];
        if is_filled {
            attributes.extend([("n", ":seven"), ("s", ":xy"), ("l", ":digits"), ("m", ":map")]);
        }
        attributes.extend(expires.then_some(("ttl", ":expiry")));
        let named = attributes.into_iter();
        named.map(|(name, value)| (name.to_owned(), self.value(write, value))).collect()
    }

    /// Parses the actions as one update expression, without those that overlap an earlier one.
    /// Also returns the expression with its values filled in.
    pub(super) fn update(&self, write: usize, actions: &[String]) -> (Vec<Change>, String) {
        let mut clauses: BTreeMap<&str, String> = BTreeMap::new();
        let mut changes: Vec<Change> = Vec::new();
        for action in actions {
            let words = action.split([' ', ',', '(', ')']).filter(|word| word.starts_with(':'));
            let values: BTreeMap<String, Value> =
                words.map(|word| (word.to_owned(), self.value(write, word))).collect();
            let text = values.iter().fold(action.clone(), |text, (placeholder, value)| {
                text.replace(placeholder, &Document::of(value).to_string())
            });
            let parsed = expression::update(action, &mut Scope::new(BTreeMap::new(), values));
            let change = parsed.expect("the generator's actions are valid").remove(0);
            if changes.iter().all(|earlier| !earlier.path().overlaps(change.path())) {
                changes.push(change);
                let (keyword, _) = action.split_once(' ').expect("an action has a keyword");
                let clause = clauses.entry(keyword).or_default();
                *clause += &if clause.is_empty() { text } else { text.replacen(keyword, ",", 1) };
            }
        }
        (changes, clauses.into_values().collect::<Vec<_>>().join(" "))
    }

    /// Returns the value of a placeholder. Most values identify their write: each write of a story
    /// adds a different power of ten, until those would overflow.
    fn value(&self, write: usize, placeholder: &str) -> Value {
        let number = |number: u64| json!({ "N": number.to_string() });
        let digits = json!({ "L": [number(0), number(1), number(2)] });
        let name = format!("w{write}");
        let value: Json = match placeholder {
            ":number" => number(10_u64.pow(1 + write as u32 % 12)),
            ":seven" => number(7),
            ":expiry" => number(self.expiry),
            ":x" => json!({ "SS": ["x"] }),
            ":xy" => json!({ "SS": ["x", "y"] }),
            ":yz" => json!({ "SS": ["y", "z"] }),
            ":own" => json!({ "SS": [name] }),
            ":list" => json!({ "L": [{ "S": name }] }),
            ":digits" => digits,
            ":empty_list" => json!({ "L": [] }),
            ":map" => json!({ "M": { "k": { "S": name }, "n": number(3), "s": { "SS": ["x"] },
                "l": digits } }),
            ":empty_map" => json!({ "M": {} }),
            _ => panic!("the placeholder {placeholder} has no value"),
        };
        serde_json::from_value(value).expect("the generator's values are valid")
    }
}

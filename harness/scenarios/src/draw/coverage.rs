//! Tests of the generators: seeds produce every variant of the core's inputs and storage results,
//! and cross its size thresholds.
//!
//! Both lists come from the core's source, so a new variant or threshold fails these tests until a
//! generator produces it, or a table here says what covers it instead. The same holds for a new
//! field of a bucket or a request, and for a new option of the client library.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet, HashSet},
    fmt::Debug,
    fs,
    hash::{Hash, Hasher},
    iter,
    path::{Path, PathBuf},
};

use cartwheel_campaign::{executor::majority, workload::Workload};
use cartwheel_environment::rng::Rng;
use cartwheel_protocol::{
    Effect, Input, MESSAGE_KINDS, Message,
    bucket::{Bucket, BucketName, Conflict, Kind, RestoreId, Spread},
    client::cart::MAX_TOKEN_BYTES,
    membership::MemberInput,
    request::Request,
};
use cartwheel_simulator::{Network, Observed, Span};

use crate::{Scenario, play::play_with, simulated_cluster::OTHER_BUCKET};

/// The number of seeds that must produce everything.
const MAX_SEEDS: u64 = 600;
/// The seeds that are tried first, to save time. The test prints what each seed contributes.
const FIRST_SEEDS: &[u64] = &[172, 267, 242, 162, 141, 128, 84, 79, 55, 27, 17, 30, 134];
/// The types whose variants must occur, with those of all types nested in them. A response or a
/// report counts when a shard emits it, because only some of them are passed on as inputs.
const ROOTS: [&str; 3] = ["Input", "MemberInput", "Stored"];
/// A measure that no constant names: a cart's change that arrives after a reap round (T1).
const FENCED_CHANGES: &str = "fenced changes";
/// The model's generator of presets.
const FLAT: &str = "model/src/presets/drawn/flat.rs";
/// The variants that are left to that generator, each with the word that produces it.
const IN_THE_MODEL: [(&str, &str); 4] = [
    ("Refusal::Overloaded", "max-pending"),
    ("Refusal::TooManySiblings", "max-siblings"),
    ("Refusal::TooFewZones", "spread"),
    ("SyncToken::LossAccepted", "accept-loss"),
];

/// The evidence that a threshold is crossed.
enum Crossed {
    /// A seed produces this variant.
    Variant(&'static str),
    /// This measure of a seed reaches the constant's value.
    Measure(&'static str),
    /// It is too large to simulate, and this file of `protocol` tests it.
    Test(&'static str),
}

use Crossed::{Measure, Test, Variant};

/// The core's constants of type `usize`, as `file::NAME`.
const THRESHOLDS: &[(&str, Crossed)] = &[
    ("limits::MAX_KEY", Variant("Refusal::KeyTooLong")),
    ("limits::MAX_VALUE", Variant("Refusal::ValueTooLong")),
    ("limits::MAX_SKU", Variant("Refusal::SkuLength")),
    ("limits::MAX_ATTRIBUTES", Variant("Refusal::AttributesLength")),
    ("session::MAX_TOKEN_BYTES", Measure("bytes of a session")),
    ("limits::MAX_ADDITIONS", Variant("Refusal::TooManyAdditions")),
    ("limits::MAX_SIBLINGS", Variant("Refusal::TooManySiblings")),
    ("bucket::MAX_CART_ENTRIES", Variant("Refusal::CartFull")),
    ("progress::SMALL_CLUSTER", Measure("peers during a change")),
    ("selection::MAX_COMMANDS", Measure("commands of a change")),
    ("reaping::MAX_PARTITIONS", Measure("partitions while reaping")),
    ("runs::MAX", Measure("starts of a node")),
    ("view::MAX_SETTLED", Test("tests/protocol/membership/staging.rs")),
    ("selection::MAX_WITHDRAWALS", Test("tests/protocol/membership/changes.rs")),
    ("digest::BUFFER_BYTES", Test("tests/protocol/vectors_and_contexts.rs")),
    ("staged::MAX", Test("tests/protocol/membership/staging.rs")),
    ("contacts::MAX_ANNOUNCED", Test("tests/protocol/membership/addresses.rs")),
    ("contacts::MAX_DIALLED_BACK", Test("tests/protocol/membership/addresses.rs")),
    ("mod::LARGE_QUORUM", Test("src/membership/cluster_clock/tests.rs")),
    ("budget::MAX_BACKING_OFF", Test("src/client/retry/tests.rs")),
    ("limits::MAX_REMOVALS", Test("tests/protocol/limits.rs")),
    ("bucket::MAX_LEN", Test("tests/protocol/limits.rs")),
    ("zone_name::MAX_LEN", Test("tests/protocol/membership/zones.rs")),
    ("mod::MAX_STARTS", Test("src/queue/tests.rs")),
    ("mod::FREE_PER_WAITING_BYTE", Test("src/queue/tests.rs")),
    ("lane::MAX_RUNNING", Test("src/queue/tests.rs")),
    ("lane::MIN_RUNNING", Test("src/queue/tests.rs")),
    ("shares::RUNNING_PER_FREE", Test("src/queue/tests.rs")),
    ("shedder::MIN_BACKLOG", Test("src/queue/tests.rs")),
    ("window::MIN_CHANGES", Test("src/queue/tests.rs")),
    ("window::MEMORY_PER_WINDOW", Test("src/queue/tests.rs")),
    ("window::MAX_CARTS", Test("src/queue/tests.rs")),
    ("layout::MAX_MEMBERS", Test("tests/protocol/limits.rs")),
    ("mod::MAX_SCANS", Test("src/expiry/tests.rs")),
    ("window::MAX_TASKS", Test("src/expiry/tests.rs")),
];

/// The constants that no size is compared with, by prefix: lengths in encodings, the effort of the
/// layout search, read-ahead, sampling, a bound that only a faulty peer exceeds, and a priority
/// that only real nodes heed.
const NO_THRESHOLDS: [&str; 13] = [
    "size::FIXED",
    "context::CHECKSUM_BYTES",
    "session::TOKEN_OVERHEAD",
    "order::SECOND_PASSES",
    "balance::",
    "pages::MIN_READ",
    "pages::MAX_READ",
    "config::NODE_READ_ALL_ONE_IN",
    "latency::WINDOW",
    "coordinators::MIN_ROUND_TRIPS",
    "coordinators::MIN_RESPONSES",
    "mod::MAX_SUMS",
    "mod::FEW_OFFERS",
];

/// The number of seeds whose scenarios must allow every kind of bucket.
const BUCKET_SEEDS: u64 = 500;
/// The number of times that the buckets of each are drawn, which is cheaper than further seeds.
const BUCKET_DRAWS: usize = 50;
/// The fields of a bucket for which [`Bucket::check_new`] accepts only one value. The adversary's
/// commands change `restore` later.
const FIXED_FIELDS: [&str; 2] = ["cancelled_bound", "restore"];
/// The options of the client library, each with the field of a request that it sets. `target` sets
/// none: some clients of every scenario prefer a node, and one is pinned to it.
const OPTIONS: [(&str, Option<&str>); 6] = [
    ("bucket", Some("key")),
    ("r", Some("quorum")),
    ("w", Some("quorum")),
    ("strict", Some("strict")),
    ("timeout", Some("timeout_ms")),
    ("target", None),
];

#[test]
#[ignore = "slow: simulates clusters until everything has occurred"]
#[expect(clippy::print_stdout, reason = "the output updates `FIRST_SEEDS`")]
fn seeds_produce_every_variant_and_cross_every_threshold() {
    let core = Core::read();
    let mut variants = core.variants();
    variants.retain(|variant| IN_THE_MODEL.iter().all(|(name, _)| name != variant));
    let mut sizes = BTreeMap::from([(FENCED_CHANGES, 1)]);
    for (name, crossed) in THRESHOLDS {
        if let Measure(measure) = crossed {
            sizes.insert(*measure, evaluate(&core.constants[*name]));
        }
    }
    for seed in FIRST_SEEDS.iter().copied().chain(0..MAX_SEEDS) {
        let mut scenario = Scenario::draw(seed);
        scenario.cluster.checks_liveness = false;
        let played = play_with(&scenario, scenario.settings(None), |cluster| {
            cluster.simulation_mut().observe(|value| SEEN.with_borrow_mut(|seen| seen.add(value)));
        });
        assert_eq!(played.failure, None, "cartwheel simulate --seeds {seed}..{}", seed + 1);
        let missing = variants.len() + sizes.len();
        let mut shown = played.history.outline().filter_map(|event| event.shown.as_ref());
        SEEN.with_borrow_mut(|seen| {
            if shown.any(|shown| shown.is_truncated) {
                seen.measure("bytes of a session", MAX_TOKEN_BYTES);
            }
            for (root, text) in seen.samples.drain(..) {
                for variant in core.constructors_in(root, &text) {
                    variants.remove(variant);
                }
            }
            sizes.retain(|measure, size| seen.largest.get(measure) < Some(size));
        });
        println!("seed {seed} adds {}", missing - variants.len() - sizes.len());
        if variants.is_empty() && sizes.is_empty() {
            return;
        }
    }
    panic!("{MAX_SEEDS} seeds lack the variants {variants:?} and sizes {sizes:?}: extend draw/");
}

#[test]
fn every_size_constant_is_accounted_for() {
    let core = Core::read();
    let is_threshold = |name: &&str| !NO_THRESHOLDS.iter().any(|other| name.starts_with(other));
    let found = core.constants.keys().map(String::as_str).filter(is_threshold);
    let listed: BTreeSet<&str> = THRESHOLDS.iter().map(|(name, _)| *name).collect();
    assert_eq!(found.collect::<BTreeSet<_>>(), listed);
    for (name, crossed) in THRESHOLDS {
        match crossed {
            Variant(variant) => assert!(core.variants().contains(variant), "{name}"),
            Test(file) => assert!(repository().join("protocol").join(file).exists(), "{name}"),
            Measure(_) => {}
        }
    }
}

#[test]
fn every_configurable_size_is_varied() {
    let flat = read(&repository().join(FLAT));
    let is_in_model = |name: &str| flat.contains(&format!("\"{name}\""));
    assert!(IN_THE_MODEL.iter().all(|(_, line)| is_in_model(line)));
    let config = read(&repository().join("protocol/src/config.rs"));
    let fields = config.lines().filter_map(|line| line.strip_prefix("    pub "));
    for field in fields.filter_map(|field| field.strip_suffix(": usize,")) {
        let name = field.replace('_', "-");
        let is_varied = |seed| {
            let mut drawn = Scenario::draw(seed).settings(None).core;
            let mut default = cartwheel_protocol::Config::new(drawn.cluster);
            drawn.limit_mut(&name) != default.limit_mut(&name)
        };
        assert!(is_in_model(&name) || (0..100).any(is_varied), "no generator varies {name}");
    }
}

#[test]
fn every_field_of_a_bucket_is_varied_or_fixed() {
    let buckets = (0..200).flat_map(|seed| Scenario::draw(seed).buckets());
    assert_eq!(constant_fields(buckets), FIXED_FIELDS);
    let usual = Bucket::built_in().remove(0);
    for other in [
        Bucket { cancelled_bound: usual.cancelled_bound + 1, ..usual.clone() },
        Bucket { restore: RestoreId::new(1), ..usual },
    ] {
        assert!(other.check_new().is_err(), "{other:?}");
    }
}

/// Every accepted type of bucket must occur with every trait of its quorums, and every accepted
/// combination of quorums up to N = 3 with some type.
#[test]
fn every_accepted_bucket_is_drawn_and_no_other() {
    let name = BucketName::new("any").expect("a valid name");
    let mut drawn = BTreeSet::new();
    let mut rng = Rng::new(0);
    let scenarios = (0..BUCKET_SEEDS).map(Scenario::draw_with_usual_buckets);
    for mut scenario in scenarios.flat_map(|scenario| iter::repeat_n(scenario, BUCKET_DRAWS)) {
        scenario.vary_buckets(&mut rng);
        for bucket in scenario.buckets() {
            assert_eq!(bucket.check_new(), Ok(()), "seed {}", scenario.seed);
            if scenario.is_used(&bucket) || bucket.name.as_str() != OTHER_BUCKET {
                drawn.insert(Bucket { name: name.clone(), ..bucket });
            }
        }
    }
    assert!(drawn.iter().any(|bucket| bucket.n == Bucket::MAX_N));

    let usual = Bucket::new(name, Kind::Register, 3);
    let with_quorums_of = |quorums: &Bucket, bucket: &Bucket| {
        let Bucket { n, r, w, strict_r, strict_w, .. } = *quorums;
        Bucket { n, r, w, strict_r, strict_w, ..bucket.clone() }
    };
    let mut quorums = vec![usual.clone()];
    vary(&mut quorums, &[1, 2, 3], |bucket| &mut bucket.n);
    vary(&mut quorums, &[1, 2, 3], |bucket| &mut bucket.r);
    vary(&mut quorums, &[1, 2, 3], |bucket| &mut bucket.w);
    vary(&mut quorums, &[1, 2, 3], |bucket| &mut bucket.strict_r);
    vary(&mut quorums, &[1, 2, 3], |bucket| &mut bucket.strict_w);
    for bucket in quorums.iter().filter(|bucket| bucket.check_new().is_ok()) {
        let is_drawn = drawn.iter().any(|of| with_quorums_of(of, bucket) == *bucket);
        assert!(is_drawn, "no seed has the quorums of {bucket:?}");
    }

    let mut types = vec![usual];
    vary(&mut types, &[Kind::Register, Kind::Cart], |bucket| &mut bucket.kind);
    vary(&mut types, &[Conflict::Siblings, Conflict::LastWriteWins], |of| &mut of.conflict);
    vary(&mut types, &[Spread::Node, Spread::Zone], |bucket| &mut bucket.spread);
    vary(&mut types, &[false, true], |bucket| &mut bucket.is_atomic);
    let periods = [None, Bucket::MIN_EXPIRE_AFTER_S.try_into().ok()];
    vary(&mut types, &periods, |bucket| &mut bucket.expire_after_s);
    let traits: [fn(&Bucket) -> bool; _] = [
        |bucket| bucket.n == 1,
        |bucket| bucket.n > 3,
        |bucket| bucket.r + bucket.w <= bucket.n,
        |bucket| bucket.w < bucket.strict_w,
        |bucket| bucket.w > bucket.strict_w,
        |bucket| bucket.strict_r < majority(bucket.n),
        |bucket| bucket.strict_w < majority(bucket.n),
    ];
    for bucket in types.iter().filter(|bucket| bucket.check_new().is_ok()) {
        let of_type = drawn.iter().filter(|of| with_quorums_of(bucket, of) == *bucket);
        let of_type: Vec<&Bucket> = of_type.collect();
        for (index, has_trait) in traits.iter().enumerate() {
            let is_drawn = of_type.iter().copied().any(has_trait);
            assert!(is_drawn, "no seed has trait {index} in a type like {bucket:?}");
        }
    }
}

#[test]
fn every_option_of_a_request_is_varied() {
    let asks = |scenario: &Scenario| {
        scenario.clients.quorums.is_some_and(|quorums| quorums.max > 1 && quorums.lowers_w)
            && scenario.clients.workload == Workload::Cart
            && scenario.cluster.n > 1
            && scenario.cluster.adversary.is_none()
    };
    let mut scenario = (0..1_000).map(Scenario::draw).find(asks).expect("a seed has quorums");
    scenario.cluster.checks_liveness = false;
    // Late messages cause hedged requests, which have less time left.
    let late_us = Span::new(200_000, 400_000);
    scenario.cluster.network = Some(Network { late_ppm: 200_000, late_us, ..Network::SOUND });
    scenario.clients.strict = 50;
    scenario.schedule.time_limit_ms = 2_000;
    scenario.schedule.faults.clear();
    scenario.schedule.quiet_at_ms.clear();
    let played = play_with(&scenario, scenario.settings(None), |cluster| {
        cluster.simulation_mut().observe(|value| {
            if let Observed::Input(Input::Request { request, .. }) = value {
                REQUESTS.with_borrow_mut(|requests| requests.push(request.clone()));
            }
        });
    });
    assert_eq!(played.failure, None, "seed {}", scenario.seed);
    let requests = REQUESTS.take();
    assert_eq!(constant_fields(&requests), [""; 0]);
    let modes = requests.iter().map(|of| (of.operation.is_read(), of.strict, of.quorum.is_some()));
    assert_eq!(modes.collect::<BTreeSet<_>>().len(), 8);

    let source = read(&repository().join("node/client/src/values.rs"));
    let lines = source.lines().skip_while(|line| *line != "pub struct Options {");
    let lines = lines.take_while(|line| *line != "}");
    let options = lines.filter_map(|line| line.strip_prefix("    pub ")?.split(':').next());
    assert_eq!(Vec::from_iter(options), OPTIONS.map(|(option, _)| option));
    let varied = fields(&requests[0]);
    assert!(OPTIONS.iter().filter_map(|(_, field)| *field).all(|it| varied.contains_key(it)));
}

#[test]
fn nested_variants_are_required_and_told_apart() {
    let core = Core::read();
    for variant in ["FreeSpace::Critical", "ReadResult::Corrupt", "Command::Upgrade"] {
        assert!(core.variants().contains(variant), "{variant}");
    }
    assert_eq!(core.constructors_in("Input", "Space(Short)"), ["Input::Space", "FreeSpace::Short"]);
    assert_eq!(core.constructors_in("Input", "Timeout(Reap)"), ["Input::Timeout", "Timer::Reap"]);
}

/// Replaces each bucket by one for each of the `values` of a field.
fn vary<T: Copy>(buckets: &mut Vec<Bucket>, values: &[T], field: fn(&mut Bucket) -> &mut T) {
    for mut bucket in std::mem::take(buckets) {
        for value in values {
            *field(&mut bucket) = *value;
            buckets.push(bucket.clone());
        }
    }
}

/// Returns the fields that have the same value in all of these structs.
fn constant_fields(structs: impl IntoIterator<Item = impl Debug>) -> Vec<String> {
    let mut structs = structs.into_iter().map(|value| fields(&value));
    let mut constant = structs.next().expect("there is a struct");
    for other in structs {
        constant.retain(|name, value| other[name] == *value);
    }
    constant.into_keys().collect()
}

/// Returns the `Debug` form of each field of a struct, by name.
fn fields(value: &impl Debug) -> BTreeMap<String, String> {
    let text = format!("{value:#?}").replace("\n     ", "");
    let fields = text.lines().filter_map(|line| line.trim_start().split_once(": "));
    fields.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
}

thread_local!(static SEEN: RefCell<Seen> = RefCell::default());
thread_local!(static REQUESTS: RefCell<Vec<Request>> = RefCell::default());

/// What the core has been given so far.
#[derive(Default)]
struct Seen {
    shapes: HashSet<u64>,
    /// The type and the `Debug` form of one value of each new shape.
    samples: Vec<(&'static str, String)>,
    largest: BTreeMap<&'static str, usize>,
    /// The kind of the message that the current step handles.
    received: Option<&'static str>,
}

impl Seen {
    fn add(&mut self, value: Observed<'_>) {
        let kind = |message: &Message| MESSAGE_KINDS[message.kind()];
        if let Observed::Input(input) = value {
            self.received =
                if let Input::Message { message, .. } = input { Some(kind(message)) } else { None };
        } else if let Observed::Effect(Effect::Send { message, .. }) = value
            && (self.received, kind(message)) == (Some("PutChange"), "Outdated")
        {
            self.measure(FENCED_CHANGES, 1);
        }
        if let Observed::Input(Input::View(view)) = value {
            if view.next().is_some() {
                // A measure reaches the threshold if the size exceeds it.
                self.measure("peers during a change", view.listed().len().saturating_sub(2));
                self.measure("commands of a change", view.change().commands.len());
            } else if view.page().is_some() {
                self.measure("partitions while reaping", view.partitions().count() as usize - 1);
            }
        } else if let Observed::MemberInput(MemberInput::Met(peer)) = value {
            self.measure("starts of a node", (peer.run.start as usize).saturating_sub(1));
        }
        let mut shape = Shape::default();
        value.hash(&mut shape);
        if !self.shapes.insert(shape.finish()) {
            return;
        }
        self.samples.push(match value {
            Observed::Input(input) => ("Input", format!("{input:?}")),
            Observed::Effect(effect) => ("Effect", format!("{effect:?}")),
            Observed::Response(response) => ("Response", format!("{response:?}")),
            Observed::Stored(stored) => ("Stored", format!("{stored:?}")),
            Observed::MemberInput(input) => ("MemberInput", format!("{input:?}")),
        });
    }

    fn measure(&mut self, measure: &'static str, size: usize) {
        let largest = self.largest.entry(measure).or_default();
        *largest = size.max(*largest);
    }
}

/// A hash of a value's first enum discriminants, which a derived `Hash` writes as `isize`.
/// Formatting every value would take minutes.
#[derive(Default)]
struct Shape {
    hash: u64,
    discriminants: usize,
}

impl Hasher for Shape {
    fn write(&mut self, _: &[u8]) {}

    fn write_isize(&mut self, discriminant: isize) {
        const MAX_DISCRIMINANTS: usize = 12;
        self.discriminants += 1;
        if self.discriminants <= MAX_DISCRIMINANTS {
            self.hash = self.hash.wrapping_mul(37).wrapping_add(discriminant as u64 + 1);
        }
    }

    fn finish(&self) -> u64 {
        self.hash
    }
}

/// The declarations of the core, read from its rustfmt-formatted source.
#[derive(Default)]
struct Core {
    /// The types of the fields of each `Struct` and each `Enum::Variant`.
    constructors: BTreeMap<String, Vec<String>>,
    /// The expression of each constant of type `usize`.
    constants: BTreeMap<String, String>,
}

impl Core {
    fn read() -> Self {
        let mut core = Self::default();
        let mut paths = vec![repository().join("protocol/src")];
        while let Some(path) = paths.pop() {
            if path.is_file() {
                let file = path.file_stem().expect("a file has a name").to_string_lossy();
                core.add_file(&file, &read(&path));
            } else if !path.ends_with("tests") {
                let entries = fs::read_dir(path).expect("the directory exists");
                paths.extend(entries.map(|entry| entry.expect("it can be listed").path()));
            }
        }
        core
    }

    fn add_file(&mut self, file: &str, text: &str) {
        let mut open_enum = None;
        let mut constructor = None;
        let lines = text.lines().take_while(|line| *line != "mod tests {");
        for line in lines.filter(|line| !line.trim_start().starts_with(['/', '#'])) {
            let words = line.split(|letter: char| !letter.is_alphanumeric() && letter != '_');
            let mut names = words.filter(|word| word.starts_with(char::is_uppercase));
            if let Some((_, value)) = line.split_once(": usize = ")
                && line.contains("const ")
                && let Some(name) = names.next()
            {
                self.constants.insert(format!("{file}::{name}"), value.to_owned());
            }
            if line.starts_with(|letter| letter != ' ') {
                // Private types may share a name with those of the interface.
                let name = names.next().filter(|_| line.starts_with("pub"));
                open_enum = name.filter(|_| line.contains("enum "));
                constructor = name.filter(|_| line.contains("struct ")).map(str::to_owned);
            } else if let Some(name) = open_enum
                && line.chars().nth(4).is_some_and(char::is_uppercase)
            {
                constructor = names.next().map(|variant| format!("{name}::{variant}"));
            }
            if let Some(constructor) = &constructor {
                let fields = self.constructors.entry(constructor.clone()).or_default();
                fields.extend(names.map(str::to_owned));
            }
        }
    }

    /// Returns the variants of all enums that are reachable from [`ROOTS`].
    fn variants(&self) -> BTreeSet<&str> {
        let mut reached = BTreeSet::new();
        let mut types = ROOTS.to_vec();
        while let Some(name) = types.pop() {
            for (constructor, fields) in &self.constructors {
                if constructor.split("::").next() == Some(name) && reached.insert(&**constructor) {
                    types.extend(fields.iter().map(String::as_str));
                }
            }
        }
        reached.retain(|constructor| constructor.contains("::"));
        reached
    }

    /// Returns the constructors in the `Debug` form of a value of type `root`. A variant's name is
    /// looked up among the field types of the enclosing constructor.
    fn constructors_in(&self, root: &str, text: &str) -> Vec<&str> {
        let root = vec![root.to_owned()];
        let mut found = Vec::new();
        let mut scopes = vec![&root];
        for piece in text.split_inclusive(['(', '{', ')', '}', ',', ']']) {
            let mut types = *scopes.last().expect("the brackets are balanced");
            let mut words = piece.split(|letter: char| !letter.is_alphanumeric());
            let known = words.find(|word| word.starts_with(char::is_uppercase)).and_then(|word| {
                let variants = types.iter().map(|name| format!("{name}::{word}"));
                let mut names = variants.chain([word.to_owned()]);
                names.find_map(|name| self.constructors.get_key_value(&name))
            });
            if let Some((constructor, fields)) = known {
                found.push(constructor.as_str());
                types = fields;
            }
            if piece.ends_with(['(', '{']) {
                scopes.push(types);
            } else if piece.ends_with([')', '}']) {
                scopes.pop();
            }
        }
        found
    }
}

/// Evaluates `1_024;` or `4 << 10;`.
fn evaluate(expression: &str) -> usize {
    let expression = expression.replace(['_', ';'], "");
    let (base, shift) = expression.split_once(" << ").unwrap_or((&expression, "0"));
    let number = |text: &str| text.parse::<usize>().expect("a number, or one that is shifted");
    number(base) << number(shift)
}

fn repository() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

fn read(path: &Path) -> String {
    fs::read_to_string(path).expect("the source can be read")
}

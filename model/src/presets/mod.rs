//! Presets: short text files that each describe a cluster small enough to check exhaustively.
//!
//! ```text
//! why: An owner responds after its fallback: together they count as one copy.
//! owners: 2
//! fallbacks: 1
//! client: put at n1
//! silence: 1
//! handoff: 1
//! crash: 1
//! shows: w is met by a fallback
//! ```
//!
//! `docs/reference/presets.md` documents the format. The files in `model/presets` must pass, and
//! those in `model/examples` fail on purpose; both are compiled into the binary. `check` also
//! accepts the path of any other file, and [`drawn`] generates more.

pub mod drawn;
mod read;
mod tasks;
mod validate;
mod write;

use std::{fs, io, sync::LazyLock};

use crate::{
    decrees::DecreePlan, observer::Witness, property::Property, suggest::suggest,
    world::plan::WorldPlan,
};

/// A cluster to explore, with its purpose and its required witnesses.
#[derive(Clone, Debug)]
pub struct Preset {
    /// Its name on the command line, or the path of its file.
    pub name: String,
    /// The purpose of the preset, in one sentence.
    pub why: String,
    /// The cluster.
    pub plan: Plan,
    /// The witnesses that must occur, or the exploration is vacuous.
    pub shows: Vec<Witness>,
    /// The property that it violates on purpose, if it is an example.
    pub expects: Option<Property>,
    /// The approximate number of states, if known. Small presets are explored first.
    pub states: Option<u64>,
    /// The `--set` overrides from the command line.
    pub settings: Vec<String>,
    text: String,
}

/// A plan for the data model or the membership model.
#[derive(Clone, Debug)]
pub enum Plan {
    /// Replicas serve clients, and the plan prescribes the layout changes.
    World(Box<WorldPlan>),
    /// Members that vote on layouts.
    Decrees(DecreePlan),
}

/// The reason why a preset cannot be read, as a sentence.
pub type ErrorMessage = String;

macro_rules! files {
    ($directory:literal: $($name:literal)*) => {
        &[$(($name, include_str!(concat!("../../", $directory, "/", $name, ".preset"))),)*]
    };
}

/// The files in `model/presets`, by theme: requests, fallbacks, carts, trees, changes, corruption,
/// reap rounds, votes.
const FILES: &[(&str, &str)] = files!["presets":
    "owners-crash"
    "restart"
    "duplicates"
    "siblings"
    "large-object"
    "large-cart"
    "repair"
    "read-write"
    "read-write-three"
    "forward"
    "foreign"
    "strict-read"
    "strict-quorum"
    "overload"
    "owners-storm"
    "delete"
    "replaced"
    "hints"
    "late-owner"
    "fallback-crash"
    "fallback-wipe"
    "suspect-differently"
    "forgetful"
    "old-copy"
    "three-and-fallback"
    "owes-all"
    "two-silent"
    "zones"
    "zone-hint"
    "late-zone"
    "spare-fallback"
    "outrun-fallback"
    "read-fallback"
    "spared-owner-damage"
    "spared-owner"
    "zone-in-vain"
    "spread-change"
    "hint-lost"
    "wipe-and-crash"
    "cart-retry"
    "cart-context"
    "cart-bound"
    "few-siblings"
    "full-cart"
    "full-cart-forward"
    "second-fallback"
    "cart-clients"
    "foreign-cart"
    "cart-replica"
    "cart-hint"
    "cart-trees"
    "cart-change"
    "cart-batch"
    "recover"
    "anti-entropy"
    "other-keys"
    "anti-entropy-fallback"
    "anti-entropy-lost"
    "replace"
    "other-quorums"
    "other-sizes"
    "leave"
    "behind"
    "bucket-deleted"
    "bucket-deleted-read"
    "bucket-deleted-trees"
    "bucket-spared"
    "unseen"
    "shrink-and-grow"
    "amend"
    "amend-barrier"
    "leave-amid-pass"
    "drained-read"
    "drained-suspect"
    "drain-slow-disk"
    "replace-raise"
    "large-object-change"
    "large-object-raise"
    "large-object-reap"
    "hint-raise"
    "trees-raise"
    "trees-deeper"
    "trees-rebuild"
    "trees-reap"
    "trees-reap-write"
    "damage-again"
    "one-mark"
    "reap-amid-raises"
    "replace-reap"
    "reap-slow-verdict"
    "reap-of-two-and-join"
    "reap-and-join"
    "large-object-replace"
    "large-object-read"
    "forward-raise"
    "former-owner-stands-in"
    "drained-then-raise"
    "drained-then-change"
    "dead-owner"
    "change-crash"
    "drain"
    "hint-across"
    "stale-settlement"
    "moved-owner"
    "leave-with-hints"
    "forward-change"
    "forward-read-twice"
    "grow-and-shrink"
    "grow-to-four"
    "read-before-join"
    "write-before-join"
    "replace-of-three"
    "unseen-of-three"
    "settle-three"
    "put-back"
    "damage"
    "damage-and-write"
    "damage-then-write"
    "damage-twice"
    "damage-crash"
    "damage-change"
    "damage-leave"
    "damage-joiner"
    "damage-dead-owner"
    "damage-dead-owner-read"
    "accept-loss"
    "accept-loss-after-write"
    "reap"
    "reap-late-verdict"
    "reap-restart"
    "reap-memory"
    "reap-crash"
    "reap-drain"
    "reap-cart"
    "reap-clock"
    "reads-in-a-row"
    "taken-back"
    "hint-beside-records"
    "tombstone-change"
    "two-deletes"
    "reap-two-pages"
    "cart-damage"
    "trees-change"
    "trees-wipe"
    "reap-beside-damage"
    "reap-after-repair"
    "last-write"
    "last-write-trees"
    "last-write-change"
    "last-write-reap"
    "two-sources"
    "anywhere"
    "damage-of-two"
    "last-write-damage"
    "cart-reap"
    "trees-crash"
    "delete-elsewhere"
    "delete-then-put"
    "catch-up-pages"
    "trees-of-two-left"
    "reap-some"
    "other-source"
    "two-proposers"
    "voter-crash"
    "raised-vote"
    "one-change"
    "two-shards"
    "two-saves"
    "proposer-crash"
    "gossip"
    "raise-amid-change"
    "reap-between-votes"
    "three-ballots"
    "reap-vote"
    "reap-future"
];

/// The files in `model/examples`, the simplest first.
const EXAMPLE_FILES: &[(&str, &str)] = files!["examples":
    "lww-loses-a-write"
    "stale-read"
    "sloppy-stale-read"
    "lost-disk"
    "clock-truncation"
];

static ALL: LazyLock<Vec<Preset>> = LazyLock::new(|| read_all(FILES));
static EXAMPLES: LazyLock<Vec<Preset>> = LazyLock::new(|| read_all(EXAMPLE_FILES));

fn read_all(files: &[(&str, &str)]) -> Vec<Preset> {
    let read = |(name, text): &(&str, &str)| {
        Preset::read(name, text, &[]).unwrap_or_else(|message| panic!("{name}: {message}"))
    };
    files.iter().map(read).collect()
}

/// The largest number of states of presets that every test run explores.
const MAX_QUICK_STATES: u64 = 45_000;

impl Preset {
    /// The built-in presets in which all properties must hold.
    pub fn all() -> &'static [Self] {
        &ALL
    }

    /// The built-in presets that violate a property on purpose, because of their configuration.
    pub fn examples() -> &'static [Self] {
        &EXAMPLES
    }

    /// The built-in preset or example of that name.
    pub fn named(name: &str) -> Option<&'static Self> {
        ALL.iter().chain(Self::examples()).find(|preset| preset.name == name)
    }

    /// The preset of that name, or in the file at that path, with further lines such as `crash=2`.
    pub fn find(name: &str, settings: &[String]) -> Result<Self, ErrorMessage> {
        let text = match Self::named(name) {
            Some(known) => known.text.clone(),
            None => fs::read_to_string(name).map_err(|error| unreadable(name, &error))?,
        };
        let preset = Self::checked(name, &text, settings);
        preset.map_err(|message| format!("{name}: {message}"))
    }

    /// Parses and validates a preset.
    pub(crate) fn checked(
        name: &str,
        text: &str,
        settings: &[String],
    ) -> Result<Self, ErrorMessage> {
        let preset = Self::read(name, text, settings)?;
        validate::validate(&preset.plan, &read::lines(text, settings)?)?;
        Ok(preset)
    }

    /// Returns the value of the file's last line with this key.
    pub(crate) fn line(&self, name: &str) -> Option<&str> {
        let mut lines = self.text.lines().rev();
        lines.find_map(|line| Some(line.strip_prefix(name)?.strip_prefix(':')?.trim()))
    }

    /// The comment lines at the top of its file.
    pub(crate) fn introduction(&self) -> impl Iterator<Item = &str> {
        self.text.lines().map_while(|line| line.strip_prefix('#')).map(str::trim)
    }

    /// Returns the properties that the preset checks.
    pub fn properties(&self) -> Vec<Property> {
        match &self.plan {
            Plan::World(plan) => {
                let mut checked = Property::OF_WORLDS.to_vec();
                checked.retain(|property| plan.checks(*property));
                checked
            }
            Plan::Decrees(_) => Property::OF_DECREES.to_vec(),
        }
    }

    /// Whether it is small enough for every test run.
    pub fn is_quick(&self) -> bool {
        self.states.is_some_and(|states| states <= MAX_QUICK_STATES)
    }

    /// Returns the plan of a data-model preset.
    ///
    /// # Panics
    ///
    /// If it is a membership-model preset.
    pub fn world(&self) -> &WorldPlan {
        match &self.plan {
            Plan::World(plan) => plan,
            Plan::Decrees(_) => panic!("{} is a preset of decrees", self.name),
        }
    }
}

/// Returns the error for a name that is neither a built-in preset nor a readable file.
fn unreadable(name: &str, error: &io::Error) -> ErrorMessage {
    if error.kind() != io::ErrorKind::NotFound || name.contains(['/', '.']) {
        return format!("cannot read {name}: {error}");
    }
    let names = ALL.iter().chain(Preset::examples()).map(|preset| preset.name.as_str());
    let hint = suggest(name, names, "`cartwheel model list` shows all presets");
    format!("no preset or file is named `{name}`; {hint}")
}

#[cfg(test)]
mod tests {
    use std::{collections::BTreeSet, path::Path};

    use super::*;

    #[test]
    fn every_preset_file_is_compiled_in() {
        for (directory, presets) in [("presets", Preset::all()), ("examples", Preset::examples())] {
            let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join(directory);
            let files = fs::read_dir(dir).expect("the directory is there");
            let names = files.map(|file| file.expect("it can be listed").file_name());
            let found: BTreeSet<String> = names.map(|name| name.to_string_lossy().into()).collect();
            let known = presets.iter().map(|preset| format!("{}.preset", preset.name));
            assert_eq!(found, known.collect(), "see FILES and EXAMPLE_FILES");
        }
    }

    #[test]
    fn every_built_in_preset_is_consistent() {
        for preset in Preset::all().iter().chain(Preset::examples()) {
            assert_eq!(Preset::find(&preset.name, &[]).err(), None);
        }
    }

    #[test]
    fn presets_round_trip_through_text() {
        for preset in Preset::all().iter().chain(Preset::examples()) {
            let text = preset.to_string();
            let again = Preset::read(&preset.name, &text, &[]).expect("it was written so");
            assert_eq!(format!("{:?}", again.plan), format!("{:?}", preset.plan), "{text}");
            assert_eq!(again.to_string(), text);
        }
    }
}

//! The built-in preset files, grouped by subject.

use super::{Preset, crossings};

/// A part of the protocol, whose presets are in the directory `model/presets/NAME`.
#[derive(Debug)]
pub struct Subject {
    /// Its name on the command line.
    pub name: &'static str,
    /// What its presets check, in a few words.
    pub about: &'static str,
    pub(super) files: &'static [File],
}

/// A preset file that is compiled into the binary.
#[derive(Debug)]
pub(super) struct File {
    pub(super) name: &'static str,
    pub(super) text: &'static str,
}

impl Subject {
    /// The name of the subject of tiny presets, most of which are generated.
    pub const CROSSINGS: &'static str = "crossings";

    /// The subject whose presets are generated, and are too large for `.ci/run`.
    pub const NIGHTLY: &'static Self = &Self {
        name: "fault-pairs",
        about: "The default cart under every pair of faults (20 minutes on two cores)",
        files: &[],
    };

    /// The subjects that have files, in reading order.
    pub const fn all() -> &'static [Self] {
        SUBJECTS
    }

    /// All subjects, with the nightly one last.
    pub fn with_nightly() -> impl Iterator<Item = &'static Self> {
        SUBJECTS.iter().chain([Self::NIGHTLY])
    }

    /// Returns the subject of that name.
    pub fn named(name: &str) -> Option<&'static Self> {
        Self::with_nightly().find(|subject| subject.name == name)
    }

    /// Returns the subject of the preset of that name, unless that is the nightly one.
    pub fn of(preset: &str) -> Option<&'static Self> {
        SUBJECTS.iter().find(|subject| subject.texts().any(|(name, _)| name == preset))
    }

    /// Returns its presets.
    pub fn presets(&self) -> impl Iterator<Item = &'static Preset> + use<> {
        let generated = if self.name == Self::NIGHTLY.name { Preset::nightly() } else { &[] };
        let read = |(name, _)| Preset::named(name).expect("every text is read");
        self.texts().map(read).chain(generated)
    }

    /// Returns the name and the text of each of its presets in [`Preset::all`].
    pub(super) fn texts(&self) -> impl Iterator<Item = (&'static str, &'static str)> + use<> {
        let generated = if self.name == Self::CROSSINGS { &crossings::TEXTS[..] } else { &[] };
        let generated = generated.iter().map(|(name, text)| (name.as_str(), text.as_str()));
        self.files.iter().map(|file| (file.name, file.text)).chain(generated)
    }
}

macro_rules! files {
    ($directory:expr => $($name:literal)*) => {
        &[$(File {
            name: $name,
            text: include_str!(concat!("../../", $directory, "/", $name, ".preset")),
        },)*]
    };
}

macro_rules! subjects {
    ($($subject:literal: $about:literal [$($name:literal)*])*) => {
        &[$(Subject {
            name: $subject,
            about: $about,
            files: files![concat!("presets/", $subject) => $($name)*],
        },)*]
    };
}

const SUBJECTS: &[Subject] = subjects! {
    "ring": "Partitions, preference lists, zones and forwarding" [
        "owner-and-fallback"
        "ring-zones"
        "ring-join"
        "ring-leave"
        "forward"
        "zones"
        "late-zone"
        "zone-down"
        "spread-change"
        "mixed-replication"
        "forward-bump"
        "forward-after-repair"
        "moved-owner"
        "forward-read-twice"
        "forward-then-local"
        "any-coordinator"
        "ring-node-config"
    ]
    "quorums": "Sloppy and strict reads and writes, and read repair" [
        "owners-crash"
        "duplicates"
        "repair"
        "read-write"
        "read-write-three"
        "strict-read"
        "strict-quorum"
        "overload"
        "owners-many-faults"
        "late-owner"
        "two-unresponsive"
        "spare-fallback"
        "racing-fallbacks"
        "read-fallback"
        "slow-owners"
        "disconnected-owner"
        "zone-read"
        "speculative-read"
        "wipe-and-crash"
        "recover"
        "own-copy-refused"
        "own-slot-fallback"
        "read-before-join"
        "write-before-join"
        "reads-in-a-row"
        "quorums-node-config"
    ]
    "vector-clocks": "Dots, siblings, contexts and deletes" [
        "restart"
        "siblings"
        "unread-value"
        "foreign-context"
        "delete"
        "replaced"
        "non-owner-coordinator"
        "old-copy"
        "few-siblings"
        "last-write"
        "last-write-times"
        "delete-elsewhere"
        "delete-late-ack"
        "delete-then-put"
        "clocks-node-config"
    ]
    "hinted-handoff": "Fallbacks store hints and deliver them to the owners" [
        "default-cart"
        "hints"
        "fallback-crash"
        "fallback-wipe"
        "repeat-after-wipe"
        "repeat-during-handoff"
        "mutual-suspicion"
        "three-and-fallback"
        "hint-for-all-owners"
        "zone-hint"
        "hint-lost"
        "hint-digests"
        "second-fallback"
        "cart-hint"
        "leave-during-handoff"
        "hint-bump"
        "fallback-after-repair"
        "former-owner-fallback"
        "hint-target-replaced"
        "handoff-view-change"
        "stale-handoff-ack"
        "leave-with-hints"
        "hint-target-replaced-w3"
        "hint-beside-records"
        "hint-backlog"
        "hint-full-owner"
        "hints-node-config"
    ]
    "barriers": "Waiting until earlier writes are on all their owners" [
        "barrier-hint"
        "barrier-crash"
        "barrier-drop"
        "barrier-digests"
        "barrier-corruption"
        "barrier-change"
        "two-barriers"
        "barrier-equal-trees"
        "barrier-node-config"
    ]
    "carts": "Additions, retries, removals, settings and sessions" [
        "cart-retry"
        "cart-context"
        "cart-bound"
        "cart-bound-hint"
        "cart-late-retry"
        "cart-future-ids"
        "cart-future-retry"
        "full-cart"
        "full-cart-forward"
        "cart-clients"
        "foreign-cart"
        "cart-replica"
        "cart-batch"
        "settings"
        "setting-after-timeout"
        "setting-reap"
        "session-partition"
        "session-hints"
        "session-reap"
        "session-bound"
        "session-below-floor"
        "cart-node-config"
    ]
    "deltas": "Changes of carts, and deltas of large objects" [
        "delta-gap"
        "delta-late-resend"
        "delta-coordinators"
        "delta-batch"
        "delta-retry"
        "delta-early-cancel"
        "delta-bound"
        "delta-self-cancel"
        "delta-reap"
        "delta-corruption"
        "delta-replace"
        "delta-hint"
        "large-object"
        "large-object-change"
        "large-object-bump"
        "large-object-reap"
        "large-object-replace"
        "large-object-read"
        "delta-node-config"
    ]
    "merkle-trees": "Anti-entropy between owners" [
        "cart-trees"
        "anti-entropy"
        "other-keys"
        "trees-skip-equal"
        "anti-entropy-fallback"
        "anti-entropy-lost"
        "bucket-deleted-trees"
        "trees-bump"
        "exchange-after-repair"
        "trees-deeper"
        "trees-rebuild"
        "two-deletes"
        "trees-change"
        "trees-wipe"
        "last-write-trees"
        "trees-crash"
        "trees-two-survivors"
        "trees-node-config"
    ]
    "rebalancing": "Catch-up and draining while the ring changes" [
        "cart-change"
        "replace"
        "mixed-quorums"
        "leave"
        "stale-view"
        "late-adoption"
        "shrink-and-grow"
        "amend"
        "amend-barrier"
        "drained-read"
        "drained-suspect"
        "drain-slow-disk"
        "replace-bump"
        "drained-then-bump"
        "drained-then-change"
        "dead-owner"
        "replace-after-deletion"
        "change-crash"
        "drain"
        "forward-change"
        "grow-and-shrink"
        "grow-to-four"
        "replace-of-three"
        "late-adoption-of-three"
        "tombstone-change"
        "last-write-change"
        "two-sources"
        "catch-up-pages"
        "catch-up-digests"
        "catch-up-ranges"
        "former-owner-digests"
        "drain-digests"
        "other-source"
        "replace-node-config"
    ]
    "corruption": "Corrupt records and rolled-back disks" [
        "corrupt-speculative-read"
        "corrupt-again"
        "full-repair-table"
        "disk-rollback"
        "corrupt-record"
        "corrupt-and-write"
        "corrupt-then-write"
        "corrupt-two-owners"
        "corrupt-and-crash"
        "corrupt-and-replace"
        "corrupt-and-leave"
        "corrupt-joiner"
        "corrupt-dead-owner"
        "corrupt-dead-owner-read"
        "accept-loss"
        "accept-loss-after-write"
        "accept-loss-alone"
        "cart-corruption"
        "corrupt-one-of-two"
        "last-write-corruption"
        "corrupt-node-config"
    ]
    "garbage-collection": "Reaping of tombstones and deleted buckets" [
        "bucket-deleted"
        "bucket-deleted-read"
        "bucket-delete-aborted"
        "trees-reap"
        "trees-reap-write"
        "reap-bump"
        "replace-reap"
        "reap-slow-verdict"
        "reap-of-two-and-join"
        "reap-and-join"
        "reap"
        "reap-late-verdict"
        "reap-restart"
        "reap-memory"
        "reap-crash"
        "reap-drain"
        "reap-during-offer"
        "reap-cart"
        "reap-clock"
        "reap-two-pages"
        "reap-busy-key"
        "reap-beside-corruption"
        "reap-after-repair"
        "last-write-reap"
        "cart-reap"
        "reap-only-old"
        "reap-behind-ack"
        "own-write-returns"
        "reap-batch"
        "reap-slow-clock"
        "reap-node-config"
    ]
    "crossings": "Background work meets a rare state or a fault" [
        "removal-on-full-disk"
        "reap-beside-hint"
        "reap-two-partitions"
        "resend-after-repair"
        "retransmit-after-repair"
        "read-after-repair"
        "handoff-after-repair"
        "hint-replaced"
        "receipts-of-two-versions"
        "full-joiner"
        "prune-beside-young-cancellation"
        "barrier-after-restart"
    ]
    "membership": "Gossip, and Paxos on ring layouts" [
        "two-proposers"
        "voter-crash"
        "bump-during-vote"
        "one-change"
        "two-shards"
        "two-saves"
        "proposer-crash"
        "gossip"
        "bump-during-change"
        "reap-between-votes"
        "three-ballots"
        "reap-vote"
        "reap-floor-slow-clock"
        "leave-or-abort"
        "join-or-abort"
        "vote-after-leave"
        "vote-after-join"
    ]
};

/// The presets that fail on purpose, the simplest first.
pub(super) const EXAMPLES: &[File] = files!["examples" =>
    "lww-loses-a-write"
    "stale-read"
    "sloppy-stale-read"
    "lost-disk"
    "clock-truncation"
];

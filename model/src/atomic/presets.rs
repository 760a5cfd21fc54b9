//! The configurations that are checked, and which of them catches each mutant.

use cartwheel_atomic::{Config, Mutant};

use super::{
    COMMUTES, LINEARIZABLE, SETTLED,
    spec::Operation::{self, Append, Delete, Lock, Read},
    world::Witness::{self, *},
};

/// A few clients of one register, with a budget of faults.
#[derive(Debug)]
pub struct Preset {
    /// The name on the command line.
    pub name: &'static str,
    /// What the preset contains, in one line.
    pub summary: &'static str,
    /// The approximate number of states. `cargo verify` checks small presets first.
    pub states: u64,
    /// The operations that each client runs one after another, at most eight in all. Each has the
    /// number of rounds after which it gives up, at most three.
    clients: &'static [&'static [(Operation, u8)]],
    /// The number of gets that may fail.
    pub(super) failed_gets: u8,
    /// The number of puts that may time out.
    pub(super) unknown_puts: u8,
    /// The number of latest writes that a record lists.
    kept_writes: usize,
    /// Whether a failed condition must settle earlier attempts. That multiplies the states.
    pub(super) checks_settlement: bool,
    pub(super) witnesses: &'static [Witness],
}

/// An operation of a preset, with the index of its client and its number of rounds.
#[derive(Clone, Copy)]
pub(super) struct Planned {
    pub(super) client: usize,
    pub(super) operation: Operation,
    pub(super) rounds: u8,
}

const NO_FAULTS: Preset = Preset {
    name: "",
    summary: "",
    states: 0,
    clients: &[],
    failed_gets: 0,
    unknown_puts: 0,
    kept_writes: 8,
    checks_settlement: false,
    witnesses: &[],
};

/// Every preset.
pub const PRESETS: &[Preset] = &[
    Preset {
        name: "retries",
        summary: "two writers with three rounds each",
        states: 210_000,
        clients: &[&[(Append(b'a'), 3)], &[(Append(b'b'), 3)]],

        witnesses: &[Siblings, AllWritten, OwnWriteFound, GivesUpUnknown, GivesUpUnavailable],
        ..NO_FAULTS
    },
    Preset {
        name: "forgotten-write",
        summary: "a retry is overtaken by more writes than a record lists",
        states: 73_000,
        clients: &[&[(Append(b'a'), 2)], &[(Append(b'b'), 2), (Append(b'c'), 2)]],
        kept_writes: 2,
        witnesses: &[AllWritten, OwnWriteFound, OwnWriteForgotten],
        ..NO_FAULTS
    },
    Preset {
        name: "failed-gets",
        summary: "two writers that retry; two gets fail",
        states: 81_000,
        clients: &[&[(Append(b'a'), 2)], &[(Append(b'b'), 2)]],
        failed_gets: 2,
        witnesses: &[AllWritten, OwnWriteFound, GivesUpUnknown, GivesUpUnavailable],
        ..NO_FAULTS
    },
    Preset {
        name: "unknown-puts",
        summary: "two writers that retry; two puts time out",
        states: 320_000,
        clients: &[&[(Append(b'a'), 2)], &[(Append(b'b'), 2)]],
        unknown_puts: 2,
        witnesses: &[Siblings, AllWritten, OwnWriteFound, GivesUpUnknown],
        ..NO_FAULTS
    },
    Preset {
        name: "three-rounds",
        summary: "one writer with three rounds; two puts time out",
        states: 230,
        clients: &[&[(Append(b'a'), 3)]],
        unknown_puts: 2,
        witnesses: &[AllWritten, OwnWriteFound],
        ..NO_FAULTS
    },
    Preset {
        name: "locks",
        summary: "two clients compete for a lock and retry; a get fails and a put times out",
        states: 320_000,
        clients: &[&[(Lock(b'a'), 2)], &[(Lock(b'b'), 2)]],
        failed_gets: 1,
        unknown_puts: 1,
        witnesses: &[ConditionFailed, OwnWriteFound],
        ..NO_FAULTS
    },
    Preset {
        name: "lock-then-read",
        summary: "a client tries a contended lock, then reads it; a put times out",
        states: 7_900,
        clients: &[&[(Lock(b'a'), 1)], &[(Lock(b'b'), 1), (Read, 1)]],
        unknown_puts: 1,
        witnesses: &[ConditionFailed, ReadRound],
        ..NO_FAULTS
    },
    Preset {
        name: "held-lock",
        summary: "a client takes a lock and retries, while a rival tries it twice; a put times out",
        states: 170_000,
        clients: &[&[(Lock(b'a'), 2)], &[(Lock(b'b'), 1), (Lock(b'c'), 1)]],
        unknown_puts: 1,
        witnesses: &[ConditionFailed, FailsAtOnce, OwnWriteFound],
        ..NO_FAULTS
    },
    Preset {
        name: "late-attempt",
        summary: "a condition fails after a write of unknown outcome, and a read follows",
        states: 3_400,
        clients: &[&[(Lock(b'a'), 1), (Read, 1), (Append(b'b'), 1), (Lock(b'c'), 2), (Read, 1)]],
        unknown_puts: 2,
        witnesses: &[GivesUpUnknown, FailsAtOnce, AttemptSettled],
        checks_settlement: true,
        ..NO_FAULTS
    },
    Preset {
        name: "slow-attempt",
        summary: "a condition fails while a rival's write is under way; a put times out",
        states: 88_000,
        clients: &[&[(Lock(b'a'), 1), (Read, 1), (Append(b'b'), 1)], &[(Lock(b'c'), 1)]],
        unknown_puts: 1,
        witnesses: &[FailsAtOnce, AttemptSettled],
        checks_settlement: true,
        ..NO_FAULTS
    },
    Preset {
        name: "reads",
        summary: "one writer and a client that reads twice; a get fails and a put times out",
        states: 160_000,
        clients: &[&[(Append(b'a'), 2)], &[(Read, 2), (Read, 1)]],
        failed_gets: 1,
        unknown_puts: 1,
        witnesses: &[OwnWriteFound, ReadRound, MarkedRead],
        ..NO_FAULTS
    },
    Preset {
        name: "deletion",
        summary: "a lock is taken and deleted while a rival tries it; a put times out",
        states: 110_000,
        clients: &[&[(Lock(b'a'), 1), (Delete, 1)], &[(Lock(b'b'), 2)]],
        unknown_puts: 1,
        witnesses: &[AllWritten, ConditionFailed, OwnWriteFound],
        ..NO_FAULTS
    },
    Preset {
        name: "three-writers",
        summary: "three writers, one of which retries",
        states: 1_000_000,
        clients: &[&[(Append(b'a'), 2)], &[(Append(b'b'), 1)], &[(Append(b'c'), 1)]],

        witnesses: &[Siblings, AllWritten, OwnWriteFound, GivesUpUnknown, GivesUpUnavailable],
        ..NO_FAULTS
    },
    Preset {
        name: "two-locks-one-reader",
        summary: "two clients compete for a lock while a third reads",
        states: 28_000,
        clients: &[&[(Lock(b'a'), 1)], &[(Lock(b'b'), 1)], &[(Read, 1)]],

        witnesses: &[Siblings, ConditionFailed, ReadRound],
        ..NO_FAULTS
    },
    Preset {
        name: "two-readers",
        summary: "one writer and two readers; a put times out",
        states: 17_000,
        clients: &[&[(Append(b'a'), 1)], &[(Read, 1)], &[(Read, 1)]],
        unknown_puts: 1,
        witnesses: &[ReadRound, MarkedRead, GivesUpUnknown],
        ..NO_FAULTS
    },
];

impl Preset {
    /// Returns the preset with this name.
    pub fn named(name: &str) -> Option<&'static Self> {
        PRESETS.iter().find(|preset| preset.name == name)
    }

    /// Returns the configuration of the preset's proposers, without a mutant.
    pub const fn config(&self) -> Config {
        Config::keeping(self.kept_writes)
    }

    /// Returns the names of the properties that the preset checks.
    pub fn properties(&self) -> impl Iterator<Item = &'static str> {
        [LINEARIZABLE, COMMUTES].into_iter().chain(self.checks_settlement.then_some(SETTLED))
    }

    /// Returns the operations of all clients, client by client.
    pub(super) fn operations(&self) -> impl Iterator<Item = Planned> {
        self.clients.iter().enumerate().flat_map(|(client, operations)| {
            operations.iter().map(move |&(operation, rounds)| Planned { client, operation, rounds })
        })
    }

    pub(super) fn operation(&self, at: usize) -> Planned {
        self.operations().nth(at).expect("the index of an operation")
    }

    /// Returns the number of operations that are not reads.
    pub(super) fn updates(&self) -> u64 {
        self.operations().filter(|planned| planned.operation != Read).count() as u64
    }
}

/// Returns a preset in which `mutant` violates a property.
pub fn preset_catching(mutant: Mutant) -> &'static Preset {
    let name = match mutant {
        Mutant::NoFinalGet
        | Mutant::UnackedPutCounts
        | Mutant::SloppyRead
        | Mutant::HigherPromiseIgnored
        | Mutant::PromiseDropsValue
        | Mutant::ValueFromFirstGet
        | Mutant::SharedBallots
        | Mutant::LostRoundIsDefinite
        | Mutant::FailedConditionWritesNothing
        | Mutant::ConditionFailsUndecided
        | Mutant::ReadUndecided
        | Mutant::MarkDecidedEarly => "lock-then-read",
        Mutant::ConditionIgnoresPromise => "late-attempt",
        Mutant::ConditionIgnoresProposal => "held-lock",
        Mutant::RetryAppliedTwice => "failed-gets",
        Mutant::ForgottenWriteRetried => "forgotten-write",
        Mutant::DeletionDropsRecord => "deletion",
    };
    Preset::named(name).expect("a built-in preset")
}

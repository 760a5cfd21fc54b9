//! The proposer's configuration, and the mutants that test its model.

use crate::record::KEPT_WRITES;

/// The configuration of a [`Proposer`](crate::Proposer). Only models depart from the default.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub struct Config {
    pub(crate) kept_writes: usize,
    #[cfg(feature = "mutants")]
    mutant: Option<Mutant>,
}

impl Default for Config {
    fn default() -> Self {
        Self::keeping(KEPT_WRITES)
    }
}

impl Config {
    /// Returns a configuration whose records list the latest `kept_writes` writes.
    pub const fn keeping(kept_writes: usize) -> Self {
        Self {
            kept_writes,
            #[cfg(feature = "mutants")]
            mutant: None,
        }
    }

    /// Switches `mutant` on. Returns `None` in a build without the feature `mutants`.
    pub const fn with_mutant(self, mutant: Mutant) -> Option<Self> {
        #[cfg(feature = "mutants")]
        return Some(Self { mutant: Some(mutant), ..self });
        #[cfg(not(feature = "mutants"))]
        {
            let _ = mutant;
            None
        }
    }

    /// Returns whether `mutant` is on. It never is in a build without the feature `mutants`.
    pub fn has(self, mutant: Mutant) -> bool {
        #[cfg(feature = "mutants")]
        return self.mutant == Some(mutant);
        #[cfg(not(feature = "mutants"))]
        {
            let _ = mutant;
            false
        }
    }
}

macro_rules! mutants {
    ($(#[doc = $doc:literal] $variant:ident = $name:literal of $rule:literal,)+) => {
        /// A deliberate bug that breaks one rule. The model must find each of them.
        #[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
        pub enum Mutant { $(#[doc = $doc] $variant,)+ }

        impl Mutant {
            /// Every mutant, in the order of the rules.
            pub const ALL: &'static [Self] = &[$(Self::$variant,)+];

            /// Returns the name used on the command line.
            pub const fn name(self) -> &'static str {
                match self { $(Self::$variant => $name,)+ }
            }

            /// Returns the name of the rule that the mutant breaks.
            pub const fn rule(self) -> &'static str {
                match self { $(Self::$variant => $rule,)+ }
            }
        }
    };
}

mutants! {
    /// A round ends when its value is acknowledged, without the final get.
    NoFinalGet = "no-final-get" of "A1",
    /// A put that was not acknowledged counts if the next get shows it.
    UnackedPutCounts = "unacked-put-counts" of "A1",
    /// The executor's gets are sloppy, so they can miss acknowledged puts.
    SloppyRead = "sloppy-read" of "A1",
    /// A proposer sends its value although its second get shows a higher promise.
    HigherPromiseIgnored = "higher-promise-ignored" of "A1",
    /// A promise does not repeat the accepted ballot and value that it replaces.
    PromiseDropsValue = "promise-drops-value" of "A1",
    /// The new value is computed from the first get.
    ValueFromFirstGet = "value-from-first-get" of "A1",
    /// Ballots do not include the proposer's id.
    SharedBallots = "shared-ballots" of "A1",
    /// A proposer that gives up reports no effect, although it has sent a new value.
    LostRoundIsDefinite = "lost-round-is-definite" of "A1",
    /// A failed condition is reported without finishing the round.
    FailedConditionWritesNothing = "failed-condition-writes-nothing" of "A2",
    /// A condition fails without a round on a value that is not decided.
    ConditionFailsUndecided = "condition-fails-undecided" of "A2",
    /// A condition fails without a round although a higher promise is open.
    ConditionIgnoresPromise = "condition-ignores-promise" of "A2",
    /// A condition fails without a round although the value may be the operation's own.
    ConditionIgnoresProposal = "condition-ignores-proposal" of "A2",
    /// A read returns the highest accepted value, decided or not.
    ReadUndecided = "read-undecided" of "A2",
    /// A value is marked as decided in the put that proposes it.
    MarkDecidedEarly = "mark-decided-early" of "A2",
    /// A retry does not look for its own earlier write.
    RetryAppliedTwice = "retry-applied-twice" of "A4",
    /// A write that is too old to be listed counts as not applied.
    ForgottenWriteRetried = "forgotten-write-retried" of "A4",
    /// A deletion removes the record, with its ballots and version.
    DeletionDropsRecord = "deletion-drops-record" of "A5",
}

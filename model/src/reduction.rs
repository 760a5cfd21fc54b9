//! Reductions: the shortcuts that keep state spaces small, and their off switches.
//!
//! `docs/reference/model-limits.md` says why each is sound or what it hides.

use crate::{
    presets::{ErrorMessage, Plan},
    suggest::suggest_or_list,
};

cartwheel_args::named_enum! {
    /// A shortcut that skips or merges states.
    #[derive(Clone, Copy, Debug, Eq, PartialEq)]
    pub enum Reduction {
        /// The handoff timer does not fire if that would change nothing.
        IdleHandoff = "idle-handoff",
        /// A member without hints counts them as soon as it adopts a view.
        CountedHints = "counted-hints",
        /// A client forgets a context that none of its later tasks uses.
        UnusedContexts = "unused-contexts",
        /// An atomic register forgets the puts that no get can return any more.
        ReplacedPuts = "replaced-puts",
        /// A member's message is removed once its receiver could only ignore it.
        IgnoredMessages = "ignored-messages",
        /// Identical messages in flight are one.
        MessageSet = "message-set",
        /// A disk syncs at once if no crash can follow.
        EagerSync = "eager-sync",
        /// A sync with nothing to write completes at once.
        EmptySync = "empty-sync",
        /// Merkle trees are complete in the initial state.
        BuiltTrees = "built-trees",
        /// A node finishes its startup scan of an intact disk just before it gets a barrier's
        /// request.
        StartupScan = "startup-scan",
        /// A barrier does not read a status that would only keep it waiting.
        WaitingPolls = "waiting-polls",
        /// A sloppy read's wait for its owners ends only when that lets it reply.
        EarlyOwnerWait = "early-owner-wait",
    }
}

/// The reductions that a model applies: all by default.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, PartialEq)]
pub struct Reductions {
    /// One bit for each reduction that is switched off.
    off: u16,
}

impl Reduction {
    /// The reductions of the atomic register's model.
    pub const OF_ATOMIC: [Self; 1] = [Self::ReplacedPuts];
    /// The reductions of the models that presets describe.
    pub const OF_PRESETS: [Self; 11] = [
        Self::IdleHandoff,
        Self::CountedHints,
        Self::UnusedContexts,
        Self::IgnoredMessages,
        Self::MessageSet,
        Self::EagerSync,
        Self::EmptySync,
        Self::BuiltTrees,
        Self::StartupScan,
        Self::WaitingPolls,
        Self::EarlyOwnerWait,
    ];

    /// Whether the model of a plan has this reduction.
    pub(crate) fn applies_to(self, plan: &Plan) -> bool {
        match plan {
            Plan::World(_) => !matches!(self, Self::IgnoredMessages | Self::ReplacedPuts),
            Plan::Decrees(_) => {
                matches!(self, Self::IgnoredMessages | Self::MessageSet | Self::EagerSync)
            }
        }
    }
}

impl Reductions {
    /// Switches off the reduction with this name, or for `all` every one of `known`, which are
    /// those of one model.
    ///
    /// # Errors
    ///
    /// If no reduction of `known` has the name.
    pub fn switch_off(&mut self, name: &str, known: &[Reduction]) -> Result<(), ErrorMessage> {
        let named = known.iter().filter(|one| name == "all" || name == one.name());
        let bits = named.fold(0, |bits, reduction| bits | (1 << *reduction as u16));
        if bits == 0 {
            let names: Vec<_> = known.iter().map(|one| one.name()).chain(["all"]).collect();
            let help = suggest_or_list(name, &names);
            return Err(format!("this model has no reduction `{name}`; {help}"));
        }
        self.off |= bits;
        Ok(())
    }

    /// Whether a reduction is applied.
    pub(crate) fn has(self, reduction: Reduction) -> bool {
        self.off & (1 << reduction as u16) == 0
    }

    /// Returns the reductions of presets that are switched off.
    pub(crate) fn switched_off(self) -> impl Iterator<Item = Reduction> {
        Reduction::OF_PRESETS.into_iter().filter(move |reduction| !self.has(*reduction))
    }
}

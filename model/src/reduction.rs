//! Reductions: the shortcuts that keep state spaces small, and their off switches.
//!
//! The tour (`model/README.md`, "What the model skips") says why each is sound or what it hides.

use crate::{presets::ErrorMessage, suggest::suggest_or_list};

/// A shortcut that skips or merges states.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Reduction {
    /// The handoff timer does not fire at a node that owns every key.
    OwnerHandoff,
    /// A client forgets a context that none of its later tasks uses.
    UnusedContexts,
    /// An atomic register forgets the puts that no get can return any more.
    ReplacedPuts,
    /// A member's message is removed once its receiver could only ignore it.
    IgnoredMessages,
    /// Identical messages in flight are one.
    MessageSet,
    /// A disk syncs at once if no crash can follow.
    EagerSync,
    /// A sync with nothing to write completes at once.
    EmptySync,
    /// Merkle trees are complete in the initial state.
    BuiltTrees,
    /// A node finishes its startup scan of an intact disk just before it gets a barrier's request.
    StartupScan,
    /// A barrier does not read a status that would only keep it waiting.
    WaitingPolls,
}

/// The reductions that a model applies: all by default.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, PartialEq)]
pub struct Reductions {
    /// One bit for each reduction that is switched off.
    off: u16,
}

impl Reduction {
    /// All of them.
    pub const ALL: [Self; 10] = [
        Self::OwnerHandoff,
        Self::UnusedContexts,
        Self::ReplacedPuts,
        Self::IgnoredMessages,
        Self::MessageSet,
        Self::EagerSync,
        Self::EmptySync,
        Self::BuiltTrees,
        Self::StartupScan,
        Self::WaitingPolls,
    ];

    /// Its name in presets and on the command line.
    pub const fn name(self) -> &'static str {
        match self {
            Self::OwnerHandoff => "owner-handoff",
            Self::UnusedContexts => "unused-contexts",
            Self::ReplacedPuts => "replaced-puts",
            Self::IgnoredMessages => "ignored-messages",
            Self::MessageSet => "message-set",
            Self::EagerSync => "eager-sync",
            Self::EmptySync => "empty-sync",
            Self::BuiltTrees => "built-trees",
            Self::StartupScan => "startup-scan",
            Self::WaitingPolls => "waiting-polls",
        }
    }
}

impl Reductions {
    /// Switches off the reduction with this name, or every one for `all`.
    ///
    /// # Errors
    ///
    /// If the name is unknown.
    pub fn switch_off(&mut self, name: &str) -> Result<(), ErrorMessage> {
        let named = Reduction::ALL.into_iter().filter(|one| name == "all" || name == one.name());
        let bits = named.fold(0, |bits, reduction| bits | (1 << reduction as u16));
        if bits == 0 {
            let names = [&Reduction::ALL.map(Reduction::name)[..], &["all"]].concat();
            return Err(format!("unknown reduction `{name}`; {}", suggest_or_list(name, &names)));
        }
        self.off |= bits;
        Ok(())
    }

    /// Whether a reduction is applied.
    pub(crate) fn has(self, reduction: Reduction) -> bool {
        self.off & (1 << reduction as u16) == 0
    }

    /// Returns the reductions that are switched off.
    pub(crate) fn switched_off(self) -> impl Iterator<Item = Reduction> {
        Reduction::ALL.into_iter().filter(move |reduction| !self.has(*reduction))
    }
}

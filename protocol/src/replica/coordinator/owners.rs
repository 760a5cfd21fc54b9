//! The rule by which sloppy reads and writes follow a change of their key's owners (rule L4).

use crate::id::NodeId;

/// Whether a sloppy request must restart because the key's owners are now `owners`.
///
/// It must if one of the `awaited` nodes is no longer an owner, because that node may refuse it. It
/// also must if there is an owner that it does not know: that node is not a fallback either, so it
/// would never be asked, although the quorum may need it.
pub(crate) fn are_outdated(
    mut awaited: impl Iterator<Item = NodeId>,
    is_known: impl Fn(NodeId) -> bool,
    owners: &[NodeId],
) -> bool {
    mutant!(FormerOwnerAwaited, return false);
    let has_new_owner = owners.iter().any(|owner| !is_known(*owner));
    mutant!(NewOwnerNotAsked, let has_new_owner = false);
    has_new_owner || awaited.any(|node| !owners.contains(&node))
}

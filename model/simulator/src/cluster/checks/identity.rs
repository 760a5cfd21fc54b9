//! Identity checks (rule I3): a store may serve if and only if no other process responds as its
//! node, and the store has all the commits that reachable peers know of.
//!
//! The simulator separately tracks each store's progress and each peer's knowledge of it, so the
//! expected verdict does not depend on the core's incarnation history.

use cartwheel_properties::{Property, Violation};
use cartwheel_protocol::{
    id::{Incarnation, NodeId},
    membership::{Claim, IdentityResponse, Row, Status, judge},
};

use super::Checks;
use crate::{disk::Disk, host::Host};

impl Checks<'_> {
    /// Checks that a node dials a member whose running process it has met at that process's
    /// address.
    pub(crate) fn check_address(
        &self,
        from: usize,
        node: NodeId,
        address: &str,
    ) -> Result<(), Violation> {
        let Some(process) = &self.hosts[from].process else { return Ok(()) };
        let Some(met) = self.ghost.processes[from].met.get(&node) else { return Ok(()) };
        let peer = &self.hosts[met.host];
        let is_member = process.membership.view().is_some_and(|view| view.is_member(node));
        // A stale view may list a node that gossip has already removed.
        let is_removed = |row: &Row| row.node == node && row.status == Status::Removed;
        if !is_member || process.membership.rows().any(is_removed) {
            return Ok(());
        }
        if !peer.is_run(*met) || *peer.member.address == *address {
            return Ok(());
        }
        let why = format!(
            "{} dials {} at {address}, although it has met it at {}",
            self.hosts[from].member.name, peer.member.name, peer.member.address
        );
        Err(Violation { property: Property::NewestAddressesAreDialled, about: None, why })
    }

    /// Asks the core whether a new process on a host's `store` may serve as its node, and checks
    /// its verdict and every peer's handshake.
    pub(crate) fn judge_store(
        &self,
        host: usize,
        store: fn(&Host) -> &Disk,
    ) -> Result<Claim, Violation> {
        let at = &self.hosts[host];
        let store = store(at);
        let name = &at.member.name;
        let violation =
            |why| Violation { property: Property::OnlyCurrentStoresServe, about: None, why };
        let past = store.past.begin(Incarnation(u64::MAX), store.commits);
        let knows_more =
            |peer: &Host| peer.disk.peer_progress.get(&at.id()) > Some(&store.progress());

        let mut heard = Vec::new();
        let mut is_behind = false;
        for peer in self.hosts.iter().filter(|peer| peer.is_responsive()) {
            let knows = peer.incarnations().last(at.id());
            heard.push(IdentityResponse { from: peer.announcement(), waits: false, knows });
            is_behind |= knows_more(peer);
            let seen = peer.disk.peer_progress.get(&at.id()).and_then(|progress| progress.0);
            for run in store.past.runs() {
                if peer.incarnations().is_outdated(at.id(), run) != (Some(run.incarnation) < seen) {
                    let peer = &peer.member.name;
                    return Err(violation(format!(
                        "{peer} misjudges whether {run} of {name} is outdated"
                    )));
                }
            }
            let handshake = peer.incarnations().clone().admit(at.id(), &at.member.address, &past);
            if handshake.is_ok() == knows_more(peer) {
                let (does, lacks) =
                    if handshake.is_ok() { ("accepts", "commits") } else { ("refuses", "nothing") };
                let peer = &peer.member.name;
                return Err(violation(format!(
                    "{peer} {does} a store of {name} that lacks {lacks} that {peer} was told of"
                )));
            }
        }

        let claim = judge(at.id(), &past, &heard);
        let verdict = match claim {
            Claim::Held(_) => "in use",
            Claim::Behind(_) => "behind",
            Claim::Free => "free to serve",
        };
        let truth = match (at.is_responsive(), is_behind) {
            (true, _) => "in use",
            (false, true) => "behind",
            (false, false) => "free to serve",
        };
        if verdict == truth {
            return Ok(claim);
        }
        Err(violation(format!("a store of {name} is judged {verdict}, but it is {truth}")))
    }
}

//! Identity checks (rule I3): a store may serve if and only if no other process responds as its
//! node, and the store has all the commits that reachable peers know of.
//!
//! The simulator separately tracks each store's progress and each peer's knowledge of it, so the
//! expected verdict does not depend on the core's incarnation history.

use cartwheel_properties::{Property, Violation};
use cartwheel_protocol::{
    id::Incarnation,
    membership::{Claim, IdentityResponse, judge},
};

use crate::{cluster::Cluster, disk::Disk, host::Host};

impl Cluster {
    /// Asks the core whether a new process on `store` may serve as the node at a host, and checks
    /// its verdict and every peer's handshake.
    pub(crate) fn judge_store(&self, host: usize, store: &Disk) -> Result<Claim, Violation> {
        let at = &self.hosts[host];
        let name = &at.member.name;
        let violation =
            |why| Violation { property: Property::OnlyCurrentStoresServe, about: None, why };
        let past = store.past.begin(Incarnation(u64::MAX), store.commits);
        let knows_more =
            |peer: &Host| peer.disk.peer_progress.get(&at.id()) > Some(&store.progress());

        let mut heard = Vec::new();
        let mut is_behind = false;
        for (index, peer) in self.hosts.iter().enumerate().filter(|(_, peer)| peer.is_responsive())
        {
            let knows = peer.disk.known.last(at.id()).cloned();
            heard.push(IdentityResponse { from: self.announcement(index), waits: false, knows });
            is_behind |= knows_more(peer);
            let handshake = peer.disk.known.clone().take(at.id(), &at.member.address, &past);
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

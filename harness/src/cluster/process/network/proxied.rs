//! The proxied network: starts each node's proxy and applies the active faults to its links.

use std::sync::Arc;

use cartwheel_campaign::{
    fault::{Connections, Link, LinkFault},
    operator::Conditions,
};
use cartwheel_client::handshake::{Hello, Kind, first_frame};
use cartwheel_traffic::proxy::{Dialer, Identify, Links, Proxy};

use crate::cluster::process::{Prepared, Roster};

/// Starts a proxy that leads to a node; with port 0 the system chooses one.
pub(super) fn start_proxy(
    port: u16,
    node: &Prepared,
    links: &Arc<Links>,
    roster: &Arc<Roster>,
) -> anyhow::Result<Proxy> {
    let identify = identify(Arc::clone(roster));
    let proxy = Proxy::start(port, node.number, Arc::clone(links), identify)?;
    proxy.set_target(Some(node.listen));
    roster.set_address(node.number, node.listen);
    roster.set_address(node.number, proxy.address());
    Ok(proxy)
}

/// Tells from the handshake which node dials. Besides its peer connections, a node opens client
/// connections for its HTTP API, its console and its seeds, which use the same links.
fn identify(roster: Arc<Roster>) -> Identify {
    Arc::new(move |bytes| {
        let hello = match first_frame(bytes) {
            Ok(None) => return Dialer::Undecided,
            Ok(Some(frame)) => Hello::decode(frame),
            Err(malformed) => Err(malformed),
        };
        let slot = match hello.map(|hello| hello.kind) {
            // A node that came up with a new store is known by its address alone at first.
            Ok(Kind::Peer { node, address, .. } | Kind::IdentityQuery { node, address, .. }) => {
                roster.slot(node.0).or_else(|| roster.slot_at(&address))
            }
            Ok(Kind::Client { origin: Some(address) } | Kind::Probe { address, .. }) => {
                roster.slot_at(&address)
            }
            Ok(Kind::Client { origin: None } | Kind::Bootstrap { .. }) | Err(_) => None,
        };
        slot.map_or(Dialer::Other, Dialer::Node)
    })
}

/// Puts these links into the state that the active faults demand. Returns whether that changed any.
pub(super) fn enforce(links: &Links, active: &Conditions, changed: &[Link]) -> bool {
    let mut any = false;
    for link in changed {
        let LinkFault { cut, delay, bytes_per_s, .. } = active.link(*link);
        let refuses = cut == Some(Connections::Reset);
        any |= links.change(*link, |state| {
            state.losses += u64::from(refuses && !state.refuses);
            (state.cut, state.refuses) = (cut.is_some(), refuses);
            (state.delay, state.bytes_per_s) = (delay, bytes_per_s);
        });
    }
    any
}

#[cfg(test)]
mod tests {
    use cartwheel_campaign::fault::NodeNumber;
    use cartwheel_client::ConnectOptions;

    use super::*;

    #[test]
    fn a_client_inside_a_node_dials_as_that_node() {
        let roster = Arc::new(Roster::default());
        roster.set_address(NodeNumber(1), ([127, 0, 0, 1], 7).into());
        let dialer = |kind| {
            let formats = ConnectOptions::default().formats;
            let hello = Hello { kind, cluster: None, formats }.encode();
            let frame = [&(hello.len() as u32).to_be_bytes()[..], &hello].concat();
            identify(Arc::clone(&roster))(&frame)
        };
        let address = "127.0.0.1:7".to_owned();
        let client = Kind::Client { origin: Some(address.clone()) };
        assert_eq!(dialer(client), Dialer::Node(NodeNumber(1)));
        let probe = Kind::Probe { address, wants_contacts: false };
        assert_eq!(dialer(probe), Dialer::Node(NodeNumber(1)));
        assert_eq!(dialer(Kind::Client { origin: None }), Dialer::Other);
    }
}

//! The proxied network: starts each node's proxy and applies the active faults to its links.

use std::sync::Arc;

use cartwheel_campaign::fault::{Connections, Fault, Link, LinkFault};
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

/// Puts these links into the state that all active faults together demand: cut if one cuts them,
/// and as slow as the worst makes them. Returns whether that changed any.
pub(super) fn enforce<'f>(
    links: &Links,
    active: impl Iterator<Item = &'f Fault> + Clone,
    changed: &[Link],
) -> bool {
    let mut any = false;
    for link in changed {
        let conditions = active.clone().map(Fault::condition);
        let conditions = conditions.filter(|condition| condition.links.contains(link));
        let faults: Vec<LinkFault> = conditions.map(|condition| condition.link_fault).collect();
        let is_cut = faults.iter().any(|fault| fault.cut.is_some());
        let refuses = faults.iter().any(|fault| fault.cut == Some(Connections::Reset));
        let delay = faults.iter().map(|fault| fault.delay).max().unwrap_or_default();
        let bytes_per_s = faults.iter().filter_map(|fault| fault.bytes_per_s).min();
        any |= links.change(*link, |state| {
            state.losses += u64::from(refuses && !state.refuses);
            (state.cut, state.refuses) = (is_cut, refuses);
            (state.delay, state.bytes_per_s) = (delay, bytes_per_s);
        });
    }
    any
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use cartwheel_campaign::fault::{NodeNumber, Partition, Shape, Slow};
    use cartwheel_client::ConnectOptions;

    use super::*;

    const THERE: Link = Link { from: NodeNumber(0), to: NodeNumber(1) };
    const BACK: Link = Link { from: NodeNumber(1), to: NodeNumber(0) };

    fn partition(connections: Connections, cut: &[Link]) -> Fault {
        Partition { shape: Shape::OneWay, connections, cut: cut.to_vec() }.into()
    }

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

    #[test]
    fn a_link_is_as_slow_as_the_worst_fault_makes_it() {
        let links = Links::default();
        let slow = |delay_ms, bytes_per_s| -> Fault {
            Slow { delay_ms, bytes_per_s, links: vec![THERE] }.into()
        };
        let mut active = vec![slow(5, None), slow(3, Some(70)), slow(1, Some(90))];
        assert!(enforce(&links, active.iter(), &[THERE]));
        let state = links.state(THERE);
        assert_eq!((state.delay, state.bytes_per_s), (Duration::from_millis(5), Some(70)));
        active.clear();
        assert!(enforce(&links, active.iter(), &[THERE]));
        assert_eq!(links.state(THERE), Default::default());
    }

    #[test]
    fn a_partition_is_applied_only_if_it_changes_a_link() {
        let links = Links::default();
        let one = partition(Connections::Stall, &[THERE]);
        let both = partition(Connections::Stall, &[THERE, BACK]);
        let harder = partition(Connections::Reset, &[THERE]);
        let enforce =
            |active: &[&Fault], changed: &[Link]| enforce(&links, active.iter().copied(), changed);
        assert!(!enforce(&[], &[]), "nothing is cut");
        assert!(enforce(&[&one], &[THERE]));
        assert!(!enforce(&[&one, &one], &[THERE]), "it was cut already");
        assert!(enforce(&[&one, &both], &[THERE, BACK]), "the way back was not");
        assert!(enforce(&[&both, &harder], &[THERE]), "connections over it are lost now");
        assert!(!enforce(&[&both, &harder, &one], &[THERE]), "and that goes on");
        assert!(enforce(&[&both], &[THERE]));
        assert!(!enforce(&[&both, &harder], &[]), "a fault that cuts nothing changes nothing");
        assert!(enforce(&[], &[THERE, BACK]));
        assert!(!links.state(THERE).cut && !links.state(BACK).cut);
    }
}

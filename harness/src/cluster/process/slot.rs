//! Node slots: each has a port, a proxy, a directory, and the process of the node that is there
//! now.

use std::{net::SocketAddr, path::PathBuf};

use cartwheel_campaign::fault::{NodeNumber, ZoneNumber};
use cartwheel_client::ports::Reservation;
use cartwheel_traffic::proxy::Proxy;

use crate::cluster::process::{Disk, Host, HttpPort, NodeProcess, Prepared, Role};

/// A slot of a cluster of processes. One node after another may be there: a wiped disk makes a new
/// one. (Not a slot of a write, which is an owner's.)
#[derive(Debug)]
pub struct NodeSlot {
    /// Its number.
    pub number: NodeNumber,
    /// Its zone.
    pub zone: ZoneNumber,
    /// Where the node runs.
    pub host: Host,
    /// The address on which the node listens.
    pub listen: SocketAddr,
    /// The address under which others reach it: its proxy's, if it has one.
    pub address: SocketAddr,
    /// Its HTTP port, if it has one.
    pub http: Option<HttpPort>,
    /// The directory of its store.
    pub data: PathBuf,
    /// The disk of its own on which the store lies, if there is one.
    pub disk: Option<Disk>,
    /// Whether its store was corrupted or rolled back, and the effect on the node is still unknown.
    pub is_corrupt: bool,
    /// The node's process, running or not.
    pub process: NodeProcess,
    /// The node's role.
    pub role: Role,
    /// Closed when the slot is dropped. There is none in a cluster without faults.
    _proxy: Option<Proxy>,
    /// Keeps the port for the node.
    _reserved: Option<Reservation>,
}

impl NodeSlot {
    /// The slot of a node that serves.
    pub fn new(node: Prepared, process: NodeProcess, proxy: Option<Proxy>) -> Self {
        Self {
            number: node.number,
            zone: node.zone,
            host: node.host,
            listen: node.listen,
            address: proxy.as_ref().map_or(node.listen, Proxy::address),
            http: node.http,
            data: node.data,
            disk: node.disk,
            is_corrupt: false,
            process,
            role: Role::Serves,
            _proxy: proxy,
            _reserved: node.reserved,
        }
    }

    /// Gives the slot another port and another proxy.
    pub fn move_to(&mut self, listen: SocketAddr, reserved: Reservation, proxy: Option<Proxy>) {
        self.address = proxy.as_ref().map_or(listen, Proxy::address);
        self.listen = listen;
        (self._proxy, self._reserved) = (proxy, Some(reserved));
    }

    /// Whether a node runs here unless a fault keeps it from running.
    pub fn is_in_use(&self) -> bool {
        self.role != Role::Over
    }

    /// Whether its process runs and is not paused, as far as is known.
    pub fn is_running(&self) -> bool {
        self.process.is_up() && !self.process.is_paused()
    }
}

//! Cluster specification and setup: formats the stores, reserves ports, and builds each node's
//! command line.

use std::{
    io,
    net::SocketAddr,
    path::{Path, PathBuf},
    process::Stdio,
    sync::Arc,
};

use anyhow::{Context, bail};
use cartwheel_campaign::{
    fault::{NodeNumber, ZoneNumber},
    workload::{CART_BUCKET, CUSTOM_CART_BUCKET, Workload},
};
use cartwheel_client::ports::{Reservation, reserve};
use cartwheel_environment::ZoneLatency;
use cartwheel_protocol::{
    Mechanism,
    bucket::{Bucket, BucketName, Spread},
    key::Partitions,
};
use serde::Deserialize;
use tokio::process::Command;

use crate::cluster::process::{
    Host, Hosts, NetworkKind,
    bootstrap::TOKEN_FILE,
    disks::{Disk, DiskKind},
    node::NodeProcess,
    remote,
    slot::NodeSlot,
};

/// The replication factor of the built-in buckets.
const REPLICAS: u8 = 3;
/// The distance from the port of a node with a host of its own to its HTTP port.
const HTTP_OFFSET: u16 = 80;

/// The specification of a cluster of processes.
#[derive(Clone, Debug)]
pub struct ClusterSpec {
    /// The binary that formats and serves.
    pub binary: PathBuf,
    /// The binary to which the nemesis `upgrade` rolls the nodes.
    pub new_binary: Option<PathBuf>,
    /// The number of nodes.
    pub nodes: usize,
    /// The number of zones to which the nodes are dealt out in turn.
    pub zones: usize,
    /// The latency between the zones of a proxied network.
    pub zone_latency: ZoneLatency,
    /// The buckets beside the built-in ones.
    pub buckets: Vec<Bucket>,
    /// The spread of all buckets; `None` chooses it as `init` does.
    pub spread: Option<Spread>,
    /// The directory for the stores.
    pub data: PathBuf,
    /// The directory for the logs.
    pub logs: PathBuf,
    /// The first node's port, which the others follow; `None` lets the system choose.
    pub first_port: Option<u16>,
    /// The first node's HTTP port, which the others follow; 0 lets the system choose them. With
    /// `None`, the nodes serve no HTTP.
    pub first_http_port: Option<u16>,
    /// The number of partitions.
    pub partitions: Partitions,
    /// Further options of `serve`, without dashes, with their values.
    pub options: Vec<(String, String)>,
    /// The mechanisms that are switched off until the final phase of a campaign.
    pub without: Vec<Mechanism>,
    /// Whether wiped nodes are replaced even if a partition has lost a quorum of its owners.
    pub accepts_losses: bool,
    /// The network between the nodes, which determines the possible link faults.
    pub network: NetworkKind,
    /// The remote hosts of a kernel network, in place of namespaces. The caller holds their leases.
    pub hosts: Option<Hosts>,
    /// Whether nodes keep key traces of what becomes of each entry, in directories beside their
    /// logs.
    pub has_key_traces: bool,
    /// The directory for the nodes' findings, if they take part in the audit.
    pub commit_audit: Option<PathBuf>,
    /// Whether that audit stresses the engines, as `node/src/engine/audit.rs` describes.
    pub stresses_engines: bool,
    /// What holds each store. The caller has called [`DiskKind::prepare`].
    pub disk: DiskKind,
}

/// A node that is ready to be started.
#[derive(Debug)]
pub struct Prepared {
    /// Its slot.
    pub number: NodeNumber,
    /// Its zone.
    pub zone: ZoneNumber,
    /// Its id, as text.
    pub id: String,
    /// Where it will run.
    pub host: Host,
    /// The address on which it will listen.
    pub listen: SocketAddr,
    /// Its HTTP port, if it has one.
    pub http: Option<HttpPort>,
    /// The directory of its store.
    pub data: PathBuf,
    /// The disk of its own on which the store lies, if there is one.
    pub disk: Option<Disk>,
    /// Keeps the port for the node while it is down.
    pub(super) reserved: Option<Reservation>,
}

/// The HTTP port of a slot, which stays the same across restarts.
#[derive(Clone, Debug)]
pub struct HttpPort {
    /// The address on which the node listens.
    pub address: SocketAddr,
    /// Keeps other programs off the port while the node is down.
    _reserved: Option<Arc<Reservation>>,
}

/// The source from which a node learns of the cluster.
#[derive(Clone, Copy, Debug)]
pub enum Origin<'a> {
    /// The bootstrap, for which it waits with these seeds. If its store becomes unusable, the node
    /// exits instead of having itself replaced.
    Bootstrap(&'a [SocketAddr]),
    /// Its store alone. If that is unusable, the node exits instead of having itself replaced.
    Store,
    /// Some nodes: its store may be new.
    Seeds {
        /// Their addresses.
        addresses: &'a [SocketAddr],
        /// Whether it becomes a member by itself.
        joins: bool,
    },
}

/// The part of a store's `node.toml` that is needed here.
#[derive(Deserialize)]
struct StoredIdentity {
    id: String,
    cluster: Option<String>,
}

/// The part of what `format --json` prints that is needed here.
#[derive(Deserialize)]
struct Formatted {
    id: String,
}

impl HttpPort {
    /// Returns the port of a node that has a host of its own, where it listens on `listen`.
    pub(super) fn beside(listen: SocketAddr) -> Self {
        let address = SocketAddr::new(listen.ip(), listen.port().saturating_add(HTTP_OFFSET));
        Self { address, _reserved: None }
    }
}

impl Prepared {
    /// A node that starts again in its slot, which keeps port and disk.
    pub(super) fn again(slot: &NodeSlot, id: String) -> Self {
        let NodeSlot { number, zone, listen, .. } = *slot;
        Self {
            number,
            zone,
            id,
            host: slot.host.clone(),
            listen,
            http: slot.http.clone(),
            data: slot.data.clone(),
            disk: None,
            reserved: None,
        }
    }
}

impl ClusterSpec {
    /// A cluster without faults in one zone, with its stores in `dir/data` and its logs in
    /// `dir/nodes`.
    pub fn in_dir(binary: &Path, nodes: usize, dir: &Path) -> Self {
        Self {
            binary: binary.to_owned(),
            new_binary: None,
            nodes,
            zones: 1,
            zone_latency: ZoneLatency::default(),
            buckets: Self::buckets_of(Workload::Cart, REPLICAS),
            spread: None,
            data: dir.join("data"),
            logs: dir.join("nodes"),
            first_port: None,
            first_http_port: None,
            partitions: Partitions::DEFAULT,
            options: Vec::new(),
            without: Vec::new(),
            accepts_losses: false,
            network: NetworkKind::Direct,
            hosts: None,
            has_key_traces: false,
            commit_audit: None,
            stresses_engines: false,
            disk: DiskKind::Directory,
        }
    }

    /// Returns the buckets that a workload needs beside the built-in ones.
    pub(crate) fn buckets_of(workload: Workload, n: u8) -> Vec<Bucket> {
        let mut buckets = workload.buckets(n, Spread::Node);
        let carts = buckets.extract_if(.., |bucket| bucket.name.as_str() == CART_BUCKET).next();
        if let Some(carts) = carts.filter(|_| n != REPLICAS) {
            let name = BucketName::new(CUSTOM_CART_BUCKET).expect("a valid name");
            buckets.push(Bucket { name, ..carts });
        }
        buckets
    }

    /// Returns the bucket that serves a workload's requests to `bucket`.
    pub(super) fn bucket_for<'a>(&self, bucket: &'a str) -> &'a str {
        let is_custom = self.buckets.iter().any(|it| it.name.as_str() == CUSTOM_CART_BUCKET);
        if bucket == CART_BUCKET && is_custom { CUSTOM_CART_BUCKET } else { bucket }
    }

    /// Formats the stores that do not exist yet, and finds the ports.
    ///
    /// # Errors
    /// A store cannot be made, or there is no free port.
    pub async fn prepare(&self) -> anyhow::Result<Vec<Prepared>> {
        std::fs::create_dir_all(&self.logs).with_context(|| self.logs.display().to_string())?;
        if let Some(dir) = &self.commit_audit {
            std::fs::create_dir_all(dir).with_context(|| dir.display().to_string())?;
            if self.stresses_engines {
                std::fs::write(dir.join("stress"), "")
                    .with_context(|| dir.display().to_string())?;
            }
        }

        let mut prepared = Vec::new();
        for number in (0..self.nodes).map(NodeNumber) {
            let zone = ZoneNumber(number.0 % self.zones.max(1));
            let (data, disk) = self.home(number)?;
            let id = match stored_identity(&data)? {
                Some(stored) => stored.id,
                None => self.format(&data, number).await?,
            };
            // Where there are proxies they have the known ports.
            let port = if self.network == NetworkKind::Proxy { 0 } else { self.port(number) };
            let (listen, reserved) = match port {
                1.. => (SocketAddr::from(([127, 0, 0, 1], port)), None),
                0 => {
                    let (address, reserved) = reserve().context("there is no free port")?;
                    (address, Some(reserved))
                }
            };
            self.issue_certificate("node", &number.to_string()).await?;
            let host = Host::default();
            let http = self.http_port(number)?;
            prepared.push(Prepared { number, zone, id, host, listen, http, data, disk, reserved });
        }
        Ok(prepared)
    }

    /// The port under which others reach a node; 0 if the system chooses.
    pub(super) fn port(&self, number: NodeNumber) -> u16 {
        self.first_port.map_or(0, |first| first + number.0 as u16)
    }

    /// Finds the HTTP port of a new slot on this machine, if nodes have one.
    fn http_port(&self, number: NodeNumber) -> anyhow::Result<Option<HttpPort>> {
        let Some(first) = self.first_http_port else { return Ok(None) };
        if first > 0 {
            let address = SocketAddr::from(([127, 0, 0, 1], first + number.0 as u16));
            return Ok(Some(HttpPort { address, _reserved: None }));
        }
        let (address, reserved) = reserve().context("there is no free port")?;
        Ok(Some(HttpPort { address, _reserved: Some(Arc::new(reserved)) }))
    }

    /// Formats a store and finds a port for a node in a new slot.
    ///
    /// # Errors
    /// The store cannot be made, or there is no free port.
    pub async fn prepare_fresh(
        &self,
        number: NodeNumber,
        zone: ZoneNumber,
    ) -> anyhow::Result<Prepared> {
        let (data, disk) = self.home(number)?;
        let id = self.format(&data, number).await?;
        let (listen, reserved) = reserve().context("there is no free port")?;
        self.issue_certificate("node", &number.to_string()).await?;
        let host = Host::default();
        let http = self.http_port(number)?;
        Ok(Prepared { number, zone, id, host, listen, http, data, disk, reserved: Some(reserved) })
    }

    /// The directory for the store of a slot, and the disk on which it lies if it has one of its
    /// own.
    fn home(&self, number: NodeNumber) -> anyhow::Result<(PathBuf, Option<Disk>)> {
        let dir = self.data.join(number.to_string());
        let disk = self.disk.mount(&dir)?;
        Ok((disk.as_ref().map_or(dir, Disk::store), disk))
    }

    /// The process of a node, not started yet. Its output is appended to the log of its slot.
    pub fn process(&self, node: &Prepared, address: SocketAddr, origin: Origin<'_>) -> NodeProcess {
        let name = node.number.to_string();
        let log = self.logs.join(format!("{name}.log"));
        NodeProcess::new(name, &self.binary, self.arguments(node, address, origin), log)
            .on(node.host.clone())
    }

    /// The directory of a node's key trace.
    pub(super) fn key_trace(&self, node: NodeNumber) -> PathBuf {
        self.logs.join(format!("{node}.trace"))
    }

    /// Returns whether the data directory holds a cluster that all its nodes have joined.
    ///
    /// # Errors
    /// It holds a cluster with another number of nodes.
    pub(super) fn is_bootstrapped(&self) -> anyhow::Result<bool> {
        let mut stores = 0;
        let mut joined = 0;
        let entries = match std::fs::read_dir(&self.data) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
            entries => entries.with_context(|| self.data.display().to_string())?,
        };
        for entry in entries {
            let entry = entry?;
            if let Ok(NodeNumber(index)) = entry.file_name().to_string_lossy().parse()
                && let Some(stored) = stored_identity(&entry.path())?
            {
                stores = stores.max(index + 1);
                joined += usize::from(stored.cluster.is_some());
            }
        }
        if joined > 0 && stores != self.nodes {
            bail!("{} holds a cluster of {stores} nodes, not {}", self.data.display(), self.nodes);
        }
        Ok(joined == self.nodes)
    }

    /// Has the binary format a store, and returns its id.
    ///
    /// # Errors
    /// It refuses.
    pub async fn format(&self, data: &Path, number: NodeNumber) -> anyhow::Result<String> {
        let output = Command::new(&self.binary)
            .args(["format", "--json", "--name", &number.to_string(), "--data"])
            .arg(data)
            .stdin(Stdio::null())
            .kill_on_drop(true)
            .output()
            .await
            .with_context(|| format!("{} does not start", self.binary.display()))?;
        if !output.status.success() {
            let why = String::from_utf8_lossy(&output.stderr);
            bail!("the store of {number} cannot be formatted ({}): {}", output.status, why.trim());
        }
        let formatted: Formatted = serde_json::from_slice(&output.stdout).with_context(|| {
            let said = String::from_utf8_lossy(&output.stdout);
            format!("format --json printed {:?}, which has no id", said.trim())
        })?;
        Ok(formatted.id)
    }

    fn arguments(&self, node: &Prepared, address: SocketAddr, origin: Origin<'_>) -> Vec<String> {
        let path = |local: &Path, remote: &str| match self.hosts {
            Some(_) => remote.to_owned(),
            None => local.display().to_string(),
        };
        let mut arguments: Vec<_> = [
            "serve",
            "--data",
            &path(&node.data, remote::STORE),
            "--listen",
            &node.listen.to_string(),
            "--advertise",
            &address.to_string(),
            "--zone",
            &node.zone.to_string(),
            "--die-with-parent",
        ]
        .map(str::to_owned)
        .to_vec();

        let (seeds, joins) = match origin {
            Origin::Bootstrap(seeds) => (seeds, true),
            Origin::Store => (&[][..], false),
            Origin::Seeds { addresses, joins } => {
                // With a name it can come up as a new node if its store cannot be opened.
                arguments.extend(["--name".to_owned(), node.number.to_string()]);
                (addresses, joins)
            }
        };
        for seed in seeds {
            arguments.extend(["--seed".to_owned(), seed.to_string()]);
        }
        arguments.extend(joins.then(|| "--join".to_owned()));

        if let Some(dir) = self.certificate(&node.number.to_string()) {
            arguments.extend(["--tls".to_owned(), path(&dir, remote::TLS)]);
        }
        if let Some(http) = &node.http {
            arguments.extend(["--http".to_owned(), http.address.to_string()]);
        }
        if let Some(dir) = self.tokens() {
            let file = format!("{}/{TOKEN_FILE}", path(&dir, remote::TOKENS));
            arguments.extend(["--tokens".to_owned(), file]);
        }
        if self.has_key_traces {
            let dir = path(&self.key_trace(node.number), remote::TRACE);
            arguments.extend(["--key-trace".to_owned(), dir]);
        }
        if let Some(dir) = &self.commit_audit {
            let findings = dir.join(node.number.to_string());
            arguments.extend(["--commit-audit".to_owned(), findings.display().to_string()]);
        }

        for (name, value) in &self.options {
            // The flags of switches have no values.
            arguments.extend(["--option".to_owned(), format!("{name}={value}")]);
        }
        arguments.extend(self.switches());
        arguments
    }
}

/// Reads the identity of the store in `data`; `None` if there is no store.
fn stored_identity(data: &Path) -> anyhow::Result<Option<StoredIdentity>> {
    let path = data.join("node.toml");
    let text = match cartwheel_text::read_toml(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        text => text.with_context(|| path.display().to_string())?,
    };
    toml::from_str(&text).map(Some).with_context(|| path.display().to_string())
}

#[cfg(test)]
mod tests {
    use std::path::{Path, PathBuf};

    use cartwheel_campaign::fault::{NodeNumber, ZoneNumber};

    use super::{ClusterSpec, Host, Origin, Prepared};

    #[test]
    fn the_command_line_names_everything() {
        let spec = ClusterSpec {
            first_port: Some(7400),
            first_http_port: Some(7480),
            options: vec![("handoff_every".to_owned(), "10ms".to_owned())],
            ..ClusterSpec::in_dir(Path::new("cartwheel"), 1, Path::new("here"))
        };
        let listen = "127.0.0.1:7400".parse().expect("an address");
        let address = "127.0.0.1:9".parse().expect("an address");
        let node = Prepared {
            number: NodeNumber(0),
            zone: ZoneNumber(0),
            id: "n3fa".to_owned(),
            host: Host::default(),
            listen,
            http: spec.http_port(NodeNumber(0)).expect("a port"),
            data: PathBuf::from("here/data/n1"),
            disk: None,
            reserved: None,
        };
        assert_eq!(
            spec.arguments(&node, address, Origin::Bootstrap(&[address])).join(" "),
            "serve --data here/data/n1 --listen 127.0.0.1:7400 --advertise 127.0.0.1:9 --zone z1 \
             --die-with-parent --seed 127.0.0.1:9 --join --http 127.0.0.1:7480 \
             --option handoff_every=10ms"
        );
        let fresh = Origin::Seeds { addresses: &[listen, address], joins: false };
        let fresh = spec.arguments(&node, address, fresh).join(" ");
        let seeds = "--name n1 --seed 127.0.0.1:7400 --seed 127.0.0.1:9 --http";
        assert!(fresh.contains(seeds), "{fresh}");
    }
}

//! The file of `--hosts`: a command prefix and an address for each node.

use std::{
    collections::BTreeSet,
    net::{Ipv4Addr, SocketAddr},
    num::NonZeroU16,
    path::Path,
};

use anyhow::{anyhow, ensure};
use cartwheel_campaign::fault::NodeNumber;
use serde::Deserialize;

use crate::cluster::process::Host;

/// The most hosts in a file, as for `--nodes`.
const MAX_HOSTS: usize = 32;
/// The port of the nodes, unless the file names one.
const DEFAULT_PORT: u16 = 7400;
/// The parent of the harness's directory on a host, unless the file names one.
const DEFAULT_DIRECTORY: &str = "/var/tmp";

/// The hosts of a cluster, in the order of their nodes.
#[derive(Clone, Debug)]
pub struct Hosts(Vec<(Host, SocketAddr)>);

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    port: Option<NonZeroU16>,
    directory: Option<String>,
    #[serde(default)]
    host: Vec<Entry>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Entry {
    command: Vec<String>,
    address: Ipv4Addr,
}

impl Hosts {
    /// Reads a hosts file.
    ///
    /// # Errors
    /// The file cannot be read, or is invalid. The message says what is allowed.
    pub fn read(path: &Path) -> anyhow::Result<Self> {
        Self::parse(&cartwheel_text::read_toml(path)?)
    }

    /// Returns the parts of the hosts' prefixes that may be a password.
    pub(crate) fn secrets(&self) -> Vec<String> {
        self.0.iter().flat_map(|(host, _)| host.secrets()).collect()
    }

    pub(crate) fn parse(text: &str) -> anyhow::Result<Self> {
        let file: File = toml::from_str(text).map_err(|error| without_values(text, &error))?;
        let count = file.host.len();
        ensure!(
            (1..=MAX_HOSTS).contains(&count),
            "expected 1 to {MAX_HOSTS} [[host]] tables, found {count}"
        );
        let parent = file.directory.as_deref().unwrap_or(DEFAULT_DIRECTORY);
        ensure!(parent.starts_with('/'), "directory '{parent}': expected an absolute path");
        let port = file.port.map_or(DEFAULT_PORT, NonZeroU16::get);
        let mut addresses = BTreeSet::new();
        let mut hosts = Vec::new();
        for Entry { command, address } in file.host {
            ensure!(
                command.first().is_some_and(|program| !program.is_empty()),
                "host {address}: expected a command prefix, such as [\"ssh\", \"root@n1\"]"
            );
            ensure!(
                addresses.insert(address),
                "host {address} is listed twice; each node needs a host of its own"
            );
            // The name is fixed, so that the next campaign finds what this one left.
            let directory = format!("{parent}/cartwheel-campaign-{address}");
            hosts.push((
                Host::remote(address.to_string(), command, directory),
                SocketAddr::from((address, port)),
            ));
        }
        Ok(Self(hosts))
    }

    /// The number of hosts, and so of nodes.
    pub fn count(&self) -> u16 {
        self.0.len() as u16
    }

    /// A node's host, and the address on which the node listens.
    pub(in crate::cluster::process) fn get(&self, node: NodeNumber) -> Option<(Host, SocketAddr)> {
        self.0.get(node.0).cloned()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (NodeNumber, &Host)> {
        self.0.iter().enumerate().map(|(index, (host, _))| (NodeNumber(index), host))
    }
}

/// Describes an error without quoting its line or its value, which may be a password.
fn without_values(text: &str, error: &toml::de::Error) -> anyhow::Error {
    let start = error.span().map_or(0, |span| span.start);
    let line = 1 + text.bytes().take(start).filter(|byte| *byte == b'\n').count();
    let message = error.message();
    match message.rsplit_once(", expected ") {
        Some((found, expected)) if found.starts_with("invalid type") => {
            anyhow!("line {line}: expected {expected}")
        }
        Some(_) | None => anyhow!("line {line}: {message}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOST: &str = "[[host]]\ncommand = ['ssh', 'n1']\naddress = '192.0.2.1'\n";

    #[test]
    fn hosts_become_nodes_in_order() {
        let second = "[[host]]\ncommand = ['docker', 'exec', '-i', 'n2']\naddress = '192.0.2.2'";
        let hosts = Hosts::parse(&format!("port = 9\n{HOST}{second}")).expect("a valid file");
        let (host, address) = hosts.get(NodeNumber(1)).expect("two hosts");
        let command = host.command("sh");
        let arguments: Vec<_> = command.as_std().get_args().collect();
        assert_eq!(arguments, ["exec", "-i", "n2", "sh"]);
        assert_eq!(host.to_string(), "192.0.2.2");
        assert_eq!(host.directory(), Some("/var/tmp/cartwheel-campaign-192.0.2.2"));
        assert_eq!(address.to_string(), "192.0.2.2:9");
        assert_eq!(hosts.count(), 2);
        assert!(["n1", "n2"].iter().all(|part| hosts.secrets().iter().any(|it| it == part)));
    }

    #[test]
    fn errors_name_the_line_and_quote_no_password() {
        for command in ["'sshpass -p 4711 ssh'", "['sshpass', '-p', 4711]", "['-p' '4711']"] {
            let text = HOST.replace("['ssh', 'n1']", command);
            let error = format!("{:#}", Hosts::parse(&text).expect_err(command));
            assert!(error.starts_with("line 2: ") && !error.contains("4711"), "{error}");
        }
    }

    #[test]
    fn errors_name_what_is_wrong() {
        for (text, expected) in [
            (String::new(), "1 to 32 [[host]] tables, found 0"),
            (HOST.repeat(2), "192.0.2.1 is listed twice"),
            (HOST.replace("'ssh', 'n1'", ""), "expected a command prefix"),
            (HOST.replace("192.0.2.1", "n1"), "invalid IPv4 address"),
            (format!("{HOST}user = 'root'"), "unknown field `user`"),
            (format!("port = 0\n{HOST}"), "nonzero"),
            (format!("directory = 'tmp'\n{HOST}"), "expected an absolute path"),
        ] {
            let error = format!("{:#}", Hosts::parse(&text).expect_err(expected));
            assert!(error.contains(expected), "{error}");
        }
    }
}

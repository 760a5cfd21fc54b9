//! `cartwheel dev`: runs a local cluster, and prints its addresses and some commands to try.

use cartwheel_harness::dev::{self, DEFAULT_PORT, DevArgs, DevError, Started};

use crate::{
    binary,
    commands::admin::serve,
    exit::{Exit, Failure},
};

/// Runs the cluster until Ctrl-C.
pub(crate) fn run(args: &DevArgs) -> Result<Exit, Failure> {
    serve::check_node_options(&args.node_option)?;
    let ended = dev::run(args, &binary::path()?, &cartwheel_http::console_page(), &greeting);
    ended.map(|()| Exit::Done).map_err(|error| match error {
        DevError::PortTaken { .. } => Failure::arguments(error),
        DevError::Failed(_) => Failure::crashed(error),
    })
}

/// Returns the text that is printed once the cluster is ready.
fn greeting(started: &Started<'_>) -> String {
    let nodes: Vec<_> = started.nodes.iter().map(ToString::to_string).collect();
    let list = nodes.join(",");
    let mut lines = vec!["The cluster is ready.".to_owned(), String::new()];
    if let Some(console) = started.console {
        lines.push(format!("  Console  http://{console}  (split the network, or kill a node)"));
    }
    lines.push(format!("  Nodes    {list}"));
    if let Some(http) = started.first_http {
        lines.push(format!("  HTTP     http://{http} and up, one per node"));
    }
    let fate = if started.is_temporary { " (removed on exit)" } else { "" };
    lines.push(format!("  Data     {}{fate}", started.dir.display()));

    lines.push("\nTry in another terminal:".to_owned());
    if started.nodes.first().is_some_and(|first| first.port() != DEFAULT_PORT) {
        lines.push(format!("  export CARTWHEEL_NODE={list}"));
    }
    let commands = ["cart add ann milk 2", "cart show ann", "ring ann --bucket carts", "status"];
    lines.extend(commands.map(|command| format!("  cartwheel {command}")));
    if let Some(seed) = nodes.first() {
        let name = format!("n{}", nodes.len() + 1);
        lines.push("\nAdd a node:".to_owned());
        let flags = format!("--name {name} --data {name} --listen 127.0.0.1:0 --seed {seed}");
        lines.push(format!("  cartwheel serve {flags} --join"));
    }
    lines.push("\nPress Ctrl-C to stop the cluster.".to_owned());
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use std::{net::SocketAddr, path::Path};

    use super::*;

    fn greeting_at(ports: [u16; 2]) -> String {
        greeting(&Started {
            nodes: &ports.map(|port| SocketAddr::from(([127, 0, 0, 1], port))),
            console: None,
            first_http: None,
            dir: Path::new("data"),
            is_temporary: false,
        })
    }

    #[test]
    fn commands_name_the_cluster_unless_it_has_the_default_ports() {
        let usual = greeting_at([7400, 7401]);
        assert!(!usual.contains("export") && usual.contains("--seed 127.0.0.1:7400"), "{usual}");
        let other = greeting_at([7500, 7501]);
        assert!(other.contains("export CARTWHEEL_NODE=127.0.0.1:7500,127.0.0.1:7501\n"), "{other}");
        assert!(other.contains("--name n3"), "{other}");
    }
}

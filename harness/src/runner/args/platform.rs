//! Platforms: which nemeses work with which network, hosts and store.

use super::{Backend, BadArguments, CampaignArgs};
use crate::{
    cluster::{process::NetworkKind, third_party},
    fault::{Need, Nemesis},
};

/// The nemeses that work on remote hosts.
const ON_HOSTS: [&str; 4] = ["kill", "pause", "partition", "loss"];
/// The nemeses that a kernel network cannot carry out.
const NEED_PROXY: [&str; 4] = [
    "slow",      // Only the proxy delays traffic.
    "impostor",  // The impostor's cluster runs on loopback.
    "readdress", // A node's namespace has one address.
    "clone",     // A node's namespace has one address.
];

/// What a campaign runs on.
#[derive(Clone, Copy)]
enum Platform {
    Proxy,
    Kernel,
    Hosts,
    Target,
    Simulator,
}

impl Platform {
    const ALL: [Self; 5] = [Self::Proxy, Self::Kernel, Self::Hosts, Self::Target, Self::Simulator];

    fn of(args: &CampaignArgs) -> Self {
        if args.target.is_some() {
            Self::Target
        } else if args.hosts.is_some() {
            Self::Hosts
        } else if args.on == Backend::Simulator {
            Self::Simulator
        } else if args.network == NetworkKind::Kernel {
            Self::Kernel
        } else {
            Self::Proxy
        }
    }

    fn flag(self) -> &'static str {
        match self {
            Self::Proxy => "--network proxy",
            Self::Kernel => "--network kernel",
            Self::Hosts => "--hosts",
            Self::Target => "--target",
            Self::Simulator => "--on simulator",
        }
    }

    fn supports(self, nemesis: &Nemesis) -> bool {
        match self {
            Self::Target => third_party::NEMESES.contains(&nemesis.name),
            _ if nemesis == Nemesis::COMMAND => false,
            Self::Proxy => !nemesis.needs(Need::KernelNetwork),
            Self::Kernel => !NEED_PROXY.contains(&nemesis.name),
            Self::Hosts => ON_HOSTS.contains(&nemesis.name),
            Self::Simulator => !nemesis.needs(Need::Processes),
        }
    }
}

impl CampaignArgs {
    /// Checks that the campaign's platform can carry out these nemeses.
    pub(super) fn check_platform(&self, nemeses: &[&Nemesis]) -> Result<(), BadArguments> {
        let platform = Platform::of(self);
        let Some(refused) = nemeses.iter().find(|nemesis| !platform.supports(nemesis)) else {
            return Ok(());
        };
        let others = Platform::ALL.into_iter().filter(|other| other.supports(refused));
        let supported = Nemesis::all().filter(|nemesis| platform.supports(nemesis));
        Err(BadArguments(format!(
            "the nemesis '{refused}' needs {}; with {} the nemeses are {}",
            others.map(Platform::flag).collect::<Vec<_>>().join(" or "),
            platform.flag(),
            supported.map(|nemesis| nemesis.name).collect::<Vec<_>>().join(", ")
        )))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn requirement(need: Need) -> Option<&'static str> {
        match need {
            Need::Links => Some("2 nodes"),
            Need::FiveNodes => Some("5 nodes"),
            Need::Zones => Some("2 zones"),
            Need::SecondCopy => Some("W ≥ 2"),
            Need::OwnDisks => Some("root"),
            Need::LoopDevices => Some("loop devices"),
            Need::KernelNetwork | Need::Processes => None,
        }
    }

    #[test]
    fn documented_table_of_nemeses_is_current() {
        let flags = Platform::ALL.map(|platform| format!("`{}`", platform.flag())).join(" | ");
        let rule = " --- |".repeat(Platform::ALL.len() + 2);
        let mut table = format!("\n\n| Nemesis | {flags} | Needs |\n|{rule}\n");
        for nemesis in Nemesis::all() {
            let marks = Platform::ALL.map(|of| if of.supports(nemesis) { "✓" } else { "–" });
            let needs: Vec<_> = nemesis.needs.iter().copied().filter_map(requirement).collect();
            table += &format!("| `{nemesis}` | {} | {} |\n", marks.join(" | "), needs.join(", "));
        }
        table.push('\n');
        let page = include_str!("../../../../docs/reference/faults.md");
        assert!(page.contains(&table), "docs/reference/faults.md must have this table:{table}");
    }
}

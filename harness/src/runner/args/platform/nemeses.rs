//! The nemeses that work on each platform.

use cartwheel_campaign::fault::{Need, Nemesis};

use super::Platform;
use crate::{cluster::third_party, runner::args::BadArguments};

/// The nemeses that work on remote hosts.
const ON_HOSTS: [&str; 4] = ["kill", "pause", "partition", "loss"];
/// The nemeses that a kernel network cannot carry out.
const NEED_PROXY: [&str; 4] = [
    "slow",      // Only the proxy delays traffic.
    "impostor",  // The impostor's cluster runs on loopback.
    "readdress", // A node's namespace has one address.
    "clone",     // A node's namespace has one address.
];

/// A platform that has nemeses, without its data.
#[derive(Clone, Copy)]
enum Kind {
    Proxy,
    Kernel,
    Hosts,
    Target,
    Simulator,
}

impl Kind {
    const ALL: [Self; 5] = [Self::Proxy, Self::Kernel, Self::Hosts, Self::Target, Self::Simulator];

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

impl Platform {
    /// Checks that the platform can carry out these nemeses.
    pub(in crate::runner) fn check_nemeses(
        &self,
        nemeses: &[&Nemesis],
    ) -> Result<(), BadArguments> {
        let platform = match self {
            Self::Proxy => Kind::Proxy,
            Self::Kernel => Kind::Kernel,
            Self::Hosts(_) => Kind::Hosts,
            Self::Target(_) => Kind::Target,
            Self::Simulator => Kind::Simulator,
            // The user's own faults replace the schedule.
            Self::Running(_) => return Ok(()),
        };
        let Some(refused) = nemeses.iter().find(|nemesis| !platform.supports(nemesis)) else {
            return Ok(());
        };
        let others = Kind::ALL.into_iter().filter(|other| other.supports(refused));
        let supported = Nemesis::all().filter(|nemesis| platform.supports(nemesis));
        Err(BadArguments(format!(
            "the nemesis '{refused}' needs {}; with {} the nemeses are {}",
            others.map(Kind::flag).collect::<Vec<_>>().join(" or "),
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
        let flags = Kind::ALL.map(|platform| format!("`{}`", platform.flag())).join(" | ");
        let rule = " --- |".repeat(Kind::ALL.len() + 2);
        let mut table = format!("\n\n| Nemesis | {flags} | Needs |\n|{rule}\n");
        for nemesis in Nemesis::all() {
            let marks = Kind::ALL.map(|of| if of.supports(nemesis) { "✓" } else { "–" });
            let needs: Vec<_> = nemesis.needs.iter().copied().filter_map(requirement).collect();
            table += &format!("| `{nemesis}` | {} | {} |\n", marks.join(" | "), needs.join(", "));
        }
        table.push('\n');
        let page = include_str!("../../../../../docs/reference/faults.md");
        assert!(page.contains(&table), "docs/reference/faults.md must have this table:{table}");

        let observed = page.split("\n## ").find(|it| it.starts_with("When a fault counts"));
        for nemesis in Nemesis::all() {
            assert!(observed.expect("a section").contains(&format!("`{nemesis}`")), "{nemesis}");
        }
    }
}

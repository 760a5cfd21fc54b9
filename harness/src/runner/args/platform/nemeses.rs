//! The nemeses that work on each platform.

use cartwheel_campaign::fault::{Nemesis, PlatformKind};

use super::Platform;
use crate::runner::args::BadArguments;

impl Platform {
    /// Checks that the platform can carry out these nemeses.
    pub(in crate::runner) fn check_nemeses(
        &self,
        nemeses: &[&Nemesis],
    ) -> Result<(), BadArguments> {
        let platform = self.kind();
        if platform == PlatformKind::Running {
            return Ok(());
        }
        let Some(refused) = nemeses.iter().find(|nemesis| !nemesis.runs_on(platform)) else {
            return Ok(());
        };
        let others = PlatformKind::WITH_NEMESES.into_iter().filter(|other| refused.runs_on(*other));
        let supported = Nemesis::all().filter(|nemesis| nemesis.runs_on(platform));
        Err(BadArguments(format!(
            "the nemesis '{refused}' needs {}; with {} the nemeses are {}",
            others.map(PlatformKind::flag).collect::<Vec<_>>().join(" or "),
            platform.flag(),
            supported.map(|nemesis| nemesis.name).collect::<Vec<_>>().join(", ")
        )))
    }
}

#[cfg(test)]
mod tests {
    use cartwheel_campaign::fault::Need;

    use super::*;

    fn requirement(need: Need) -> &'static str {
        match need {
            Need::Links => "2 nodes",
            Need::FiveNodes => "5 nodes",
            Need::Zones => "2 zones",
            Need::SecondCopy => "W ≥ 2",
            Need::OwnDisks => "root",
            Need::LoopDevices => "loop devices",
        }
    }

    #[test]
    fn documented_table_of_nemeses_is_current() {
        let flags =
            PlatformKind::WITH_NEMESES.map(|platform| format!("`{}`", platform.flag())).join(" | ");
        let rule = " --- |".repeat(PlatformKind::WITH_NEMESES.len() + 2);
        let mut table = format!("\n\n| Nemesis | {flags} | Needs |\n|{rule}\n");
        for nemesis in Nemesis::all() {
            let marks =
                PlatformKind::WITH_NEMESES.map(|of| if nemesis.runs_on(of) { "✓" } else { "–" });
            let needs: Vec<_> = nemesis.needs.iter().copied().map(requirement).collect();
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

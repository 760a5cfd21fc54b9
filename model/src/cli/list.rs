//! The `list` and `show` commands: what can be checked.

use std::io::{self, Write};

use cartwheel_protocol::{id::NodeId, ring::Layout};
use clap::Args;

use super::{Error, Outcome, atomic};
use crate::{
    presets::{Plan, Preset, Subject},
    report::rules,
    suggest::suggest_or_list,
    text::wrap,
    world::plan::setup::Setup,
};

/// The lists besides those of the subjects, each with its description.
const OTHER_LISTS: [(&str, &str); 3] = [
    ("examples", "Presets that fail on purpose, to show a counterexample"),
    ("mutants", "Deliberate bugs, each with the preset and the property that catch it"),
    ("atomic", "The presets and mutants of `model atomic`"),
];

/// The width of the column of names.
const NAMES: usize = 24;

/// The arguments of `list`.
#[derive(Args, Clone, Debug)]
pub struct ListArgs {
    /// A subject, or `examples`, `mutants` or `atomic` [default: list the subjects]
    pub subject: Option<String>,
}

/// The arguments of `show`.
#[derive(Args, Clone, Debug)]
#[command(after_help = "Examples:
  cartwheel model show default-cart
  cartwheel model show default-cart > my.preset")]
pub struct ShowArgs {
    /// A preset name or file
    #[arg(value_parser = super::name_or_file)]
    pub preset: String,
}

/// Lists the subjects, or the entries of one list.
pub(super) fn list(args: &ListArgs, out: &mut dyn Write) -> Result<Outcome, Error> {
    match args.subject.as_deref() {
        None => write_subjects(out)?,
        Some("examples") => write_presets(Preset::examples(), out)?,
        Some("mutants") => rules::write(out)?,
        Some("atomic") => atomic::list(out)?,
        Some(name) => {
            let subject = Subject::named(name).ok_or_else(|| {
                let subjects = Subject::with_nightly().map(|subject| subject.name);
                let names: Vec<&str> = subjects.chain(OTHER_LISTS.map(|(name, _)| name)).collect();
                format!("unknown subject `{name}`; {}", suggest_or_list(name, &names))
            })?;
            write_presets(subject.presets(), out)?;
        }
    }
    Ok(Outcome::Holds)
}

fn write_subjects(out: &mut dyn Write) -> io::Result<()> {
    writeln!(out, "Start with the default configuration: cartwheel model check default-cart\n")?;
    writeln!(out, "{:20} presets", "subject")?;
    for subject in Subject::with_nightly() {
        writeln!(out, "{:20} {:>7}  {}", subject.name, subject.presets().count(), subject.about)?;
    }
    writeln!(out, "\n`model check SUBJECT` checks a subject, and `model list SUBJECT` lists its")?;
    writeln!(out, "presets. `model show PRESET` prints one. `model list` also takes:\n")?;
    OTHER_LISTS.iter().try_for_each(|(name, about)| writeln!(out, "{name:9} {about}"))
}

fn write_presets(
    presets: impl IntoIterator<Item = &'static Preset>,
    out: &mut dyn Write,
) -> io::Result<()> {
    writeln!(out, "{:NAMES$} {:>9}  purpose", "preset", "states")?;
    for preset in presets {
        let states = preset.states.map(|states| states.to_string()).unwrap_or_default();
        let start = format!("{:NAMES$} {states:>9}  ", preset.name);
        let violated = preset.expects.map(|property| format!(" Violates `{property}`."));
        let purpose = preset.why.clone() + &violated.unwrap_or_default();
        let purpose = wrap(purpose.split(' '), &" ".repeat(start.len()));
        writeln!(out, "{start}{}", purpose.trim_start())?;
    }
    Ok(())
}

/// Prints a preset's file, followed by its ring as comments.
pub(super) fn show(args: &ShowArgs, out: &mut dyn Write) -> Result<Outcome, Error> {
    let preset = Preset::find(&args.preset, &[])?;
    writeln!(out, "{}", preset.text().trim_end())?;
    if let Plan::World(plan) = &preset.plan {
        let setup = Setup::new(plan, None);
        let decreed = setup.decreed_views.iter().filter_map(|number| setup.view(*number).next());
        for layout in [setup.view(0).layout()].into_iter().chain(decreed) {
            write_layout(&setup, layout, out)?;
        }
    }
    Ok(Outcome::Holds)
}

/// Writes each partition's preference list and keys.
fn write_layout(setup: &Setup, layout: &Layout, out: &mut dyn Write) -> io::Result<()> {
    writeln!(out, "\n# Layout {}", layout.number())?;
    let n = setup.bucket.n;
    let name = |node: NodeId| format!(" n{}", setup.index(node) + 1);
    for partition in layout.partitions().iter() {
        let owners: String = layout.owners(partition).take(n.into()).map(name).collect();
        write!(out, "# partition {}: owners{owners}", partition.0)?;
        let fallbacks: String = layout.fallbacks(partition, n).map(name).collect();
        if !fallbacks.is_empty() {
            write!(out, ", fallbacks{fallbacks}")?;
        }
        for (number, key) in setup.keys.iter().enumerate() {
            if key.partition == partition {
                write!(out, ", key {number} ({})", key.key)?;
            }
        }
        writeln!(out)?;
    }
    Ok(())
}

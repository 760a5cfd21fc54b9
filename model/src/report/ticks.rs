//! Ticks: which properties the runs of a command exercised, and which losses they excused.

use std::{
    collections::BTreeMap,
    io::{self, Write},
};

use crate::{
    counterexample::replay::Scenario,
    explore::Report,
    observer::Witness,
    property::{Property, PropertySet},
    text::wrap,
};

/// The property that excuses losses.
const DURABILITY: Property = Property::AcknowledgedIsDurable;

/// The summary of several runs.
#[derive(Default)]
pub(crate) struct Ticks {
    /// The properties that were evaluated, in reporting order.
    checked: Vec<Property>,
    /// Those that a run has exercised. A run that loses a write earns no tick for [`DURABILITY`].
    earned: PropertySet,
    /// Those that an example would violate without its overrides.
    expected: Vec<Property>,
    /// The scenarios in which each kind of excused loss occurred.
    losses: BTreeMap<Witness, Vec<String>>,
    /// The scenarios in which each monitor stopped judging, and so earned no tick.
    stopped: BTreeMap<Property, Vec<String>>,
}

impl Ticks {
    /// Adds the result of a run.
    pub(crate) fn add(&mut self, scenario: &Scenario, report: &Report) {
        self.expected.extend(scenario.preset.expects);
        let mut has_loss = false;
        for loss in [Witness::LostWithDisks, Witness::LostToLastWrite] {
            if report.witnesses.count(loss) > 0 {
                has_loss = true;
                self.losses.entry(loss).or_default().push(scenario.to_string());
            }
        }
        for property in scenario.preset.properties() {
            if has_loss && property == DURABILITY {
                continue;
            }
            if report.witnesses.stopped.contains(property) {
                self.stopped.entry(property).or_default().push(scenario.to_string());
                continue;
            }
            if !self.checked.contains(&property) {
                self.checked.push(property);
            }
            if report.witnesses.exercised().contains(property) {
                self.earned |= property;
            }
        }
        self.checked.sort_by_key(|property| (!property.is_opt_in(), *property));
    }

    /// Whether any run lost an acknowledged write.
    pub(crate) fn has_losses(&self) -> bool {
        !self.losses.is_empty()
    }

    /// Whether a monitor stopped judging in any run.
    pub(crate) fn has_stopped_monitor(&self) -> bool {
        !self.stopped.is_empty()
    }

    /// Writes the ticks of the promise and of the required and expected properties, and counts the
    /// others. `verbose` lists all with their meanings.
    pub(crate) fn write_properties(&self, verbose: bool, out: &mut dyn Write) -> io::Result<()> {
        let is_earned = |property: &&Property| self.earned.contains(**property);
        let (named, others): (Vec<Property>, Vec<Property>) =
            self.checked.iter().partition(|one| {
                verbose || one.is_opt_in() || **one == DURABILITY || self.expected.contains(one)
            });
        let (earned, idle): (Vec<Property>, Vec<Property>) = named.iter().partition(is_earned);
        writeln!(out)?;
        for (mark, properties, remark) in [('✓', earned, ""), ('–', idle, " (not exercised)")] {
            for one in properties {
                let meaning = if verbose { format!(": {}", one.meaning()) } else { String::new() };
                writeln!(out, "  {mark} {one}{remark}{meaning}")?;
            }
        }
        if others.is_empty() {
            return Ok(());
        }
        let held = others.iter().filter(is_earned).count();
        let idle = others.len() - held;
        let other = if named.is_empty() { "" } else { "other " };
        writeln!(out, "  {other}properties: {held} held, {idle} not exercised (see --verbose)")
    }

    /// Writes the monitors that stopped judging, the excused losses, and how to get a trace of one.
    pub(crate) fn write_losses(&self, out: &mut dyn Write) -> io::Result<()> {
        for (monitor, scenarios) in &self.stopped {
            let scenarios = scenarios.join(", ");
            let text = format!(
                "`{monitor}` stopped judging after a lost disk ({scenarios}). It held until \
                 then, and nothing later was checked."
            );
            writeln!(out, "\n{}", wrap(text.split(' '), ""))?;
        }
        if !self.has_losses() {
            return Ok(());
        }
        writeln!(out)?;
        for (loss, scenarios) in &self.losses {
            let text = format!("Excused loss: {loss} ({}).", scenarios.join(", "));
            writeln!(out, "{}", wrap(text.split(' '), ""))?;
        }
        let strict = Property::NoAcknowledgedWriteIsLost;
        writeln!(out, "The configuration allows this. For a trace, add --set 'require={strict}'")
    }
}

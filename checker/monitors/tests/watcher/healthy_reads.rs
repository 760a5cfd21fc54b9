//! A monitor that says nothing about lost disks, and that no degraded read exercises.

use crate::{Finding, Monitor, Outcome, Request};

#[derive(Clone, Debug, Default, Eq, Hash, PartialEq)]
pub(crate) struct State;

impl Monitor for State {
    const NAME: &str = "healthy reads";
    const MEANING: &str = "Any read that is not degraded meets this guarantee.";

    fn invoke(&mut self, _: &Request) {}

    fn complete(&mut self, _: &Request, _: &Outcome) -> Finding {
        Finding::Holds
    }

    fn complete_degraded(&mut self, _: &Request, _: &Outcome) -> Finding {
        Finding::Nothing
    }
}

//! `overload`: an open-loop burst of additions to a few large carts.

use std::num::{NonZeroU8, NonZeroU32};

use cartwheel_checker::{Value, writable::OVERLOAD_RECOVERY_NS};
use serde::{Deserialize, Serialize};

use crate::{
    fault::{Events, Need, Nemesis, NodeNumber, describe::Describe},
    schedule::{Generated, Planner},
};

/// The longest usual burst, in milliseconds.
const MAX_BURST_MS: u64 = 4_000;
/// The minimum time from the end of a burst to the next one or to the time limit, in milliseconds.
/// The cluster has half of it to recover, and must show in the other half that it has.
const GAP_MS: u64 = 2 * OVERLOAD_RECOVERY_NS.unsigned_abs() / 1_000_000;

pub(in crate::fault) static NEMESIS: Nemesis = Nemesis {
    name: "overload",
    about: "send an open-loop burst of additions to a few large carts",
    needs: &[Need::Processes],
    costs_disks: false,
    restarts_nodes: false,
    lasts_ms: 2_000..=MAX_BURST_MS,
    draw,
};

/// A separate client adds to carts of its own at a fixed rate, however the cluster responds. Its
/// requests are not in the history.
#[derive(Clone, Debug, Deserialize, Eq, Hash, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Overload {
    /// The number of carts.
    pub carts: NonZeroU8,
    /// The number of additions per second, to all carts together.
    pub per_s: NonZeroU32,
}

fn draw(planner: &mut Planner<'_>, at_ms: u64) -> Option<Generated> {
    let end_ms = at_ms + planner.params.fault_for_ms.unwrap_or(MAX_BURST_MS);
    if end_ms + GAP_MS > planner.params.time_limit_ms
        || planner.has_active_fault(&NEMESIS, at_ms.saturating_sub(GAP_MS))
    {
        return None;
    }
    let carts = NonZeroU8::new(planner.rng.between(1, 8) as u8)?;
    let per_s = NonZeroU32::new(1_000 * planner.rng.between(5, 20) as u32)?;
    Some(Generated::new(at_ms, Overload { carts, per_s }))
}

impl Describe for Overload {
    fn text(&self) -> String {
        let noun = if self.carts.get() == 1 { "cart" } else { "carts" };
        format!("overload {} {noun} {}/s", self.carts, self.per_s)
    }

    fn events(&self) -> Events {
        Events::new("start-overload", "stop-overload", Value::Int(self.per_s.get().into()))
    }

    fn nodes(&self) -> Vec<NodeNumber> {
        Vec::new()
    }
}

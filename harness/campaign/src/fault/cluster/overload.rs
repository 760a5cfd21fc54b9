//! `overload`: an open-loop burst of additions to a few large carts.

use std::num::{NonZeroU8, NonZeroU32};

use cartwheel_checker::Value;
use serde::{Deserialize, Serialize};

use crate::fault::{Events, Need, Nemesis, NodeNumber, describe::Describe};

pub(in crate::fault) static NEMESIS: Nemesis = Nemesis {
    name: "overload",
    about: "send an open-loop burst of additions to a few large carts",
    needs: &[Need::Processes],
    costs_disks: false,
    restarts_nodes: false,
    lasts_ms: 2_000..=4_000,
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

//! `overload`: an open-loop burst of additions to a few large carts.

use std::num::{NonZeroU8, NonZeroU32};

use cartwheel_checker::Value;
use serde::{Deserialize, Serialize};

use crate::fault::{Events, Nemesis, NodeNumber, PlatformKind, describe::Describe};

pub(in crate::fault) static NEMESIS: Nemesis = Nemesis {
    name: "overload",
    about: "send an open-loop burst of additions to a few large carts",
    platforms: &[PlatformKind::Proxy, PlatformKind::Kernel, PlatformKind::Simulator],
    needs: &[],
    costs_disks: false,
    restarts_nodes: false,
    lasts_ms: 2_000..=4_000,
};

/// Additions go to a few carts at a fixed rate, however the cluster responds. Up to 500 per second
/// have fresh ids and are in the history. Real nodes also get `per_s` repetitions of one addition,
/// from a separate client and on other carts, which are only load.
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

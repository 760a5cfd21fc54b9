//! The `cas-table` workload: each register is an item of an atomic table.
//!
//! Requests are retried as an SDK retries them, and a quarter of the writes are sent twice on
//! purpose: each must take effect only once (rule A4). If an earlier attempt may have applied,
//! the failure of a later one is an unknown outcome, even if it is a failed condition.

use std::time::Duration;

use anyhow::Context as _;

use super::{ADMIN, ItemClient, malformed, wire};
use crate::{
    cluster::{AtomicAction, CallError, CallResponse, Cluster as _},
    fault::NodeNumber,
    workload::{
        CallOptions,
        items::{Delivery, Routing},
    },
};

/// The tables, and whether each has a sort key. Pairs of keys alternate between them.
const TABLES: [(&str, bool); 2] = [("Registers", false), ("SortedRegisters", true)];
/// How the error of a failed condition begins.
const CONDITION_FAILED: &str = "ConditionalCheckFailedException:";

impl ItemClient<'_> {
    pub(super) async fn create_atomic_tables(&self, within: Duration) -> anyhow::Result<()> {
        for (table, is_sorted) in TABLES {
            let call = self.call(ADMIN, wire::create_atomic_table(table, is_sorted))?;
            let created = self.attempt(&call, NodeNumber(0), within).await;
            created.with_context(|| format!("the table {table} was not created"))?;
        }
        Ok(())
    }

    pub(super) async fn run_atomic(
        &self,
        item: u64,
        action: AtomicAction,
        options: CallOptions,
    ) -> Result<CallResponse, CallError> {
        let (table, is_sorted) = TABLES[(item / 2) as usize % TABLES.len()];
        let call = self.call(ADMIN, wire::atomic(table, item, is_sorted, action))?;
        // The invocation id is random.
        let [node_draw, delivery_draw, ..] = call.invocation.into_bytes();
        let members = self.cluster.members();
        let any_member = members.get(usize::from(node_draw) % members.len().max(1)).copied();
        let node = options.node.or(any_member);
        let mut routing = Routing {
            node: node.ok_or_else(|| CallError::new(true, "there is no member"))?,
            only: options.only,
            strict: true,
            delivery: match delivery_draw % 8 {
                0 if action != AtomicAction::Read => Delivery::Dropped,
                1 if action != AtomicAction::Read => Delivery::Overtaken,
                _ => Delivery::Received,
            },
            timeout: options.timeout,
        };
        match self.send(&call, &mut routing).await {
            Ok((answer, _)) if action == AtomicAction::Read => {
                let decode = |item| wire::register(item).ok_or_else(|| malformed(item));
                answer.get("Item").map(decode).transpose().map(CallResponse::Value)
            }
            Ok(_) => Ok(CallResponse::Written),
            Err(error) if error.definite && error.message.starts_with(CONDITION_FAILED) => {
                Ok(CallResponse::ConditionFailed)
            }
            Err(error) => Err(error),
        }
    }
}

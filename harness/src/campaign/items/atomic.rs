//! The `cas-table` workload: each register is an item of an atomic table.
//!
//! A write goes to another node only if it was not sent. A retry takes effect once only while the
//! table remembers its id (rule A4), so after any other failure the outcome stays unknown.

use std::time::{Duration, Instant};

use anyhow::Context as _;

use super::{ADMIN, ItemClient, is_retryable, malformed, may_have_effect, wire};
use crate::{
    cluster::{Answer, AtomicAction, CallError, Cluster as _},
    fault::NodeNumber,
    workload::CallOptions,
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
    ) -> Result<Answer, CallError> {
        let (table, is_sorted) = TABLES[(item / 2) as usize % TABLES.len()];
        let call = self.call(ADMIN, wire::atomic(table, item, is_sorted, action))?;
        // The invocation id is random, and so spreads the calls that name no node.
        let mut nodes = self.cluster.members();
        let turn = call.invocation.as_u128() % nodes.len().max(1) as u128;
        nodes.rotate_left(turn as usize);
        nodes.sort_by_key(|node| Some(*node) != options.node);
        nodes.truncate(if options.only { 1 } else { nodes.len() });

        let deadline = Instant::now() + options.timeout;
        let mut result = Err(CallError::new(true, "there is no member"));
        for node in nodes {
            let left = deadline.saturating_duration_since(Instant::now());
            result = self.attempt(&call, node, left).await;
            let is_safe = action == AtomicAction::Read || !may_have_effect(&result);
            if !is_safe || !result.as_ref().is_err_and(is_retryable) || Instant::now() >= deadline {
                break;
            }
        }
        match result {
            Ok(answer) if action == AtomicAction::Read => {
                let decode = |item| wire::register(item).ok_or_else(|| malformed(item));
                answer.get("Item").map(decode).transpose().map(Answer::Value)
            }
            Ok(_) => Ok(Answer::Written),
            Err(error) if error.message.starts_with(CONDITION_FAILED) => {
                Ok(Answer::ConditionFailed)
            }
            Err(error) => Err(error),
        }
    }
}

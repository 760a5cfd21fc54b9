//! Operators' calls: survey the nodes, stage changes and follow them, reap.

use std::time::{Duration, Instant};

use cartwheel_protocol::{
    bucket::RestoreId,
    id::{AddId, NodeId},
    object::Object,
    request::Operation,
};

use crate::{
    client::Client,
    connection::{Closed, Connection},
    copies::{CopyError, CopyPage, CopyQuery},
    error::Error,
    members::{ChangePreview, Members, NewChange, Progress, RowSeen, StageError, Standing},
    reaping::{ReapError, ReapSeen},
    values::{Options, Written},
};

/// The time limit of one node while there are others to try.
const ONE_NODE_TIMEOUT: Duration = Duration::from_secs(5);

/// One node's answer to a survey.
#[derive(Clone, Debug)]
pub struct NodeReport {
    /// The node, as the others know it.
    pub row: RowSeen,
    /// Its own knowledge of the cluster; or why it did not answer.
    pub members: Result<Members, String>,
}

impl Client {
    /// Returns the cluster's state as the first node that answers knows it. A node that was removed
    /// or knows nothing yet counts only if no other answers.
    ///
    /// # Errors
    /// [`Error::Unreachable`] if none answers.
    pub async fn members(&self, within: Duration) -> Result<Members, Error> {
        let deadline = Instant::now() + within;
        let mut fallback = Err(Error::Unreachable("no node is known".into()));
        for address in self.addresses() {
            match self.members_at(&address, left(deadline).min(ONE_NODE_TIMEOUT)).await {
                Ok(members) if knows_cluster(members.standing) => return Ok(members),
                Ok(members) => fallback = Ok(members),
                Err(error) => fallback = fallback.or(Err(error)),
            }
        }
        fallback
    }

    /// Returns the cluster's state as the node at this address knows it.
    ///
    /// # Errors
    /// [`Error::Unreachable`].
    pub async fn members_at(&self, address: &str, within: Duration) -> Result<Members, Error> {
        self.call_at(address, within, async |connection| connection.members(within).await).await
    }

    /// Makes one call at the node at this address.
    pub(crate) async fn call_at<T>(
        &self,
        address: &str,
        within: Duration,
        call: impl AsyncFnOnce(&Connection) -> Result<T, Closed>,
    ) -> Result<T, Error> {
        let calling = async {
            let connection = self.routes().connection(address).await?;
            call(&connection).await.map_err(|closed| closed.to_string())
        };
        let answered = tokio::time::timeout(within, calling).await;
        let answered = answered.unwrap_or_else(|_| {
            let why = format!("no answer within {within:?}");
            self.routes().mark_failed(address, &why);
            Err(why)
        });
        answered.map_err(|why| Error::Unreachable(format!("{address}: {why}")))
    }

    /// Asks every node that the layouts list, and those that drain, for the cluster's state.
    ///
    /// # Errors
    /// [`Error::Unreachable`] if no node lists the others.
    pub async fn survey(&self, within: Duration) -> Result<Vec<NodeReport>, Error> {
        let deadline = Instant::now() + within;
        let members = self.members(within).await?;
        let draining = members.view.map(|view| view.draining).unwrap_or_default();
        let is_listed = |row: &RowSeen| row.is_member() || draining.contains(&row.node);
        let rows: Vec<RowSeen> = members.rows.into_iter().filter(is_listed).collect();
        let asking = rows.into_iter().map(|row| async {
            let answer = self.members_at(&row.address, left(deadline)).await;
            let answer = answer.map_err(|error| error.to_string());
            let members = answer.and_then(|members| {
                let answers = NodeId(members.node);
                let is_it = members.node == row.node;
                if is_it { Ok(members) } else { Err(format!("{answers} answers there")) }
            });
            NodeReport { row, members }
        });
        Ok(futures::future::join_all(asking).await)
    }

    /// Stages changes through the first node that accepts them: all or none. Returns what they do
    /// to the layout, together with those that are staged already. With `only_plan` nothing is
    /// staged. The inner error says why they were refused.
    ///
    /// # Errors
    /// [`Error::Unreachable`] if no node answers: then they may be staged.
    pub async fn stage(
        &self,
        changes: Vec<NewChange>,
        only_plan: bool,
        within: Duration,
    ) -> Result<Result<ChangePreview, StageError>, Error> {
        let deadline = Instant::now() + within;
        let mut last = Err(Error::Unreachable("no node is known".into()));
        for address in self.addresses() {
            let within = left(deadline).min(ONE_NODE_TIMEOUT);
            match self.stage_at(&address, changes.clone(), only_plan, within).await {
                Ok(Err(why)) if why.may_retry_elsewhere() => last = Ok(Err(why)),
                Ok(answer) => return Ok(answer),
                Err(error) => last = last.or(Err(error)),
            }
        }
        last
    }

    /// Stages changes through the node at this address.
    ///
    /// # Errors
    /// As [`Client::stage`].
    pub async fn stage_at(
        &self,
        address: &str,
        changes: Vec<NewChange>,
        only_plan: bool,
        within: Duration,
    ) -> Result<Result<ChangePreview, StageError>, Error> {
        let stage =
            async |connection: &Connection| connection.stage(changes, only_plan, within).await;
        self.call_at(address, within, stage).await
    }

    /// Returns the progress of a change as the first node that answers knows it.
    ///
    /// # Errors
    /// [`Error::Unreachable`] if none answers.
    pub async fn progress(&self, change: &NewChange, within: Duration) -> Result<Progress, Error> {
        let members = self.members(within).await?;
        let progress = members.progress(change, &[]);
        let Progress::GivenUp { layout } = progress else { return Ok(progress) };
        if !change.change.is_of_a_bucket() {
            return Ok(progress);
        }
        // Members carry no buckets; the directory does.
        let directory = self.refresh().await?;
        let is_older = directory.layout < layout;
        let settled = Progress::Settled { next: layout };
        Ok(if is_older { settled } else { members.progress(change, &directory.buckets) })
    }

    /// Whether the layout shows a change, as the first node that answers knows it.
    ///
    /// # Errors
    /// [`Error::Unreachable`] if none answers.
    pub async fn fulfils(&self, change: &NewChange, within: Duration) -> Result<bool, Error> {
        let members = self.members(within).await?;
        if !change.change.is_of_a_bucket() {
            return Ok(members.fulfils(change, &[]));
        }
        Ok(members.fulfils(change, &self.refresh().await?.buckets))
    }

    /// Begins a run of reap rounds at the node at this address, over all partitions of which it is
    /// the first owner. Cancelled add_ids up to `up_to` may go. The inner error says why it began
    /// none.
    ///
    /// # Errors
    /// [`Error::Unreachable`] if the node does not answer: then the run may have begun.
    pub async fn reap_at(
        &self,
        address: &str,
        up_to: Option<AddId>,
        within: Duration,
    ) -> Result<Result<(), ReapError>, Error> {
        let reap = async |connection: &Connection| connection.reap(up_to, within).await;
        self.call_at(address, within, reap).await
    }

    /// Returns how far the runs of reap rounds of the node at this address are.
    ///
    /// # Errors
    /// [`Error::Unreachable`].
    pub async fn reaping_at(&self, address: &str, within: Duration) -> Result<ReapSeen, Error> {
        self.call_at(address, within, async |connection| connection.reaping(within).await).await
    }

    /// Merges what a backup holds of a key into a bucket that is closed for this restore. It counts
    /// owners only, and may be repeated.
    ///
    /// # Errors
    /// See [`Error`]; [`Error::Refused`] if the bucket is open, or another restore fills it.
    pub async fn restore(
        &self,
        key: &[u8],
        restore: RestoreId,
        object: Object,
        options: &Options,
    ) -> Result<Written, Error> {
        self.write(key, Operation::Restore { restore, object }, &options.clone().strict()).await
    }

    /// Returns a page of what the node at this address itself holds of a partition, for a backup.
    /// The inner error says why it sent none.
    ///
    /// # Errors
    /// [`Error::Unreachable`].
    pub async fn copies_at(
        &self,
        address: &str,
        query: CopyQuery,
        within: Duration,
    ) -> Result<Result<CopyPage, CopyError>, Error> {
        self.call_at(address, within, async |connection| connection.copies(query, within).await)
            .await
    }
}

fn knows_cluster(standing: Standing) -> bool {
    matches!(standing, Standing::Member | Standing::Draining)
}

pub(crate) fn left(deadline: Instant) -> Duration {
    deadline.saturating_duration_since(Instant::now())
}

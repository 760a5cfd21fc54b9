//! Administrative operations: cluster state, layout changes, garbage collection, backup and
//! restore.

use std::{
    collections::BTreeSet,
    sync::Arc,
    time::{Duration, Instant},
};

use cartwheel_protocol::{
    bucket::RestoreId,
    client::retry::Ambiguity,
    id::{AddId, NodeId},
    object::Object,
    request::Operation,
};
use cartwheel_rpc::names;

use crate::{
    client::Client,
    connection::{Connection, ConnectionError},
    copies::{CopyError, CopyPage, CopyQuery},
    error::Error,
    members::{ChangePreview, MemberStatus, Members, NewChange, Progress, StageError, Standing},
    reaping::{ReapError, ReapSeen},
    service::{Directory, Status},
    values::{Options, Written},
};

/// The time limit of one node while there are others to try.
pub(crate) const ONE_NODE_TIMEOUT: Duration = Duration::from_secs(5);

/// One node's response to [`Client::survey`].
#[derive(Clone, Debug)]
pub struct NodeReport {
    /// The node, as listed in the cluster's membership.
    pub row: MemberStatus,
    /// The cluster state as that node sees it, or the reason why it did not respond.
    pub members: Result<Members, String>,
}

impl Client {
    /// Returns the cluster state as seen by the first member that responds and is not
    /// [behind](Members::is_behind) the others. Failing that, it is the response of a member that
    /// is behind, or else of a removed or joining node.
    ///
    /// # Errors
    /// Returns [`Error::Unreachable`] if no node responds within `timeout`.
    pub async fn members(&self, timeout: Duration) -> Result<Members, Error> {
        let deadline = deadline_after(timeout);
        let mut fallback = Err(Error::Unreachable("no node is known".into()));
        let mut behind = None;
        for address in self.addresses() {
            match self.members_at(&address, left(deadline).min(ONE_NODE_TIMEOUT)).await {
                Ok(members) if knows_cluster(members.standing) => {
                    if !members.is_behind {
                        return Ok(members);
                    }
                    behind.get_or_insert(members);
                }
                Ok(members) => fallback = Ok(members),
                Err(error) => fallback = fallback.or(Err(error)),
            }
        }
        behind.map_or(fallback, Ok)
    }

    /// Returns the cluster state as seen by the node at `address`.
    ///
    /// # Errors
    /// Returns [`Error::Unreachable`] if the node does not respond within `timeout`.
    pub async fn members_at(&self, address: &str, timeout: Duration) -> Result<Members, Error> {
        self.call_at(address, None, timeout, async |connection| connection.members(timeout).await)
            .await
    }

    /// Returns the status of the node at `address`.
    ///
    /// # Errors
    /// Returns [`Error::Unreachable`] if the node does not respond within `timeout`.
    #[doc(hidden)]
    pub async fn status_at(&self, address: &str, timeout: Duration) -> Result<Status, Error> {
        self.call_at(address, None, timeout, async |connection| connection.status(timeout).await)
            .await
    }

    /// Makes one call at `address`. A caller that means a particular node must pass it as `node`,
    /// so that the call is not sent to another one (I1).
    ///
    /// # Errors
    /// Returns [`Error::Unreachable`] if that node does not respond within `timeout`.
    #[doc(hidden)]
    pub async fn call_at<T>(
        &self,
        address: &str,
        node: Option<NodeId>,
        timeout: Duration,
        call: impl AsyncFnOnce(&Connection) -> Result<T, ConnectionError>,
    ) -> Result<T, Error> {
        self.routes().check_seeds()?;
        let calling = async {
            let connection = match node {
                Some(_) => self.routes().member_connection(address, node).await?,
                None => self.routes().connection(address).await?,
            };
            call(&connection).await.map_err(|closed| {
                if matches!(closed, ConnectionError::Silent(_)) {
                    self.routes().suspect(address);
                }
                closed.to_string()
            })
        };
        let answered = tokio::time::timeout(timeout, calling).await;
        let answered = answered.unwrap_or_else(|_| {
            let from = if names::is_unresolved(address) { " from DNS" } else { "" };
            let why = format!("no response{from} within {timeout:?}");
            self.routes().mark_failed(address, &why);
            self.routes().suspect(address);
            Err(why)
        });
        answered.map_err(|why| Error::Unreachable(format!("{address}: {why}")))
    }

    /// Like [`Client::call_at`], for a call that changes something. Once it may have been sent, a
    /// failure is an unknown outcome.
    async fn change_at<T>(
        &self,
        address: &str,
        timeout: Duration,
        call: impl AsyncFnOnce(&Connection) -> Result<T, ConnectionError>,
    ) -> Result<T, Error> {
        let mut was_sent = false;
        let send = async |connection: &Connection| {
            was_sent = true;
            call(connection).await
        };
        let result = self.call_at(address, None, timeout, send).await;
        match result {
            Err(Error::Unreachable(why)) if was_sent => {
                Err(Error::Unknown(Ambiguity::Silence(why)))
            }
            result => result,
        }
    }

    /// Queries all members and draining nodes concurrently for their view of the cluster. A node
    /// that does not respond is reported in its [`NodeReport`].
    ///
    /// # Errors
    /// Returns [`Error::Unreachable`] if the list of members cannot be fetched.
    pub async fn survey(&self, timeout: Duration) -> Result<Vec<NodeReport>, Error> {
        let deadline = deadline_after(timeout);
        let members = self.members(timeout).await?;
        let rows = members.rows.iter().filter(|row| is_listed(row, &members)).cloned();
        let asking = rows.map(|row| async {
            let timeout = left(deadline);
            let call = async |connection: &Connection| connection.members(timeout).await;
            let answer = self.call_at(&row.address, Some(NodeId(row.node)), timeout, call).await;
            NodeReport { row, members: answer.map_err(|error| error.to_string()) }
        });
        Ok(futures::future::join_all(asking).await)
    }

    /// Returns the cluster state and the layouts of the most advanced node that responds. A node
    /// that is cut off from its peers cannot know that it is behind, so all are asked.
    ///
    /// # Errors
    /// Returns [`Error::Unreachable`] if no node with a layout responds.
    pub async fn newest(&self, timeout: Duration) -> Result<(Members, Arc<Directory>), Error> {
        let asking = self.addresses().into_iter().map(async |address| {
            let members = self.members_at(&address, timeout.min(ONE_NODE_TIMEOUT)).await.ok()?;
            let view = members.view.as_ref()?;
            let progress = (view.layout, view.next, view.settled.len(), members.staged.len());
            // A node that has just restarted does not know the former members yet.
            Some(((progress, members.rows.len()), address, members))
        });
        let answers = futures::future::join_all(asking).await.into_iter().flatten();
        let (_, address, members) = answers
            .max_by_key(|(progress, ..)| *progress)
            .ok_or_else(|| Error::Unreachable("no node with a layout responds".into()))?;
        let directory = self.routes().refresh_from(&address, timeout).await;
        Ok((members, directory.map_err(Error::Unreachable)?))
    }

    /// Stages layout changes, all or none, through the first node that accepts them. With
    /// `only_plan` this is a dry run.
    ///
    /// Returns a preview of their effect together with the changes already staged, or a
    /// [`StageError`] if they were rejected. The cluster applies staged changes asynchronously;
    /// poll [`Client::progress`]. With TLS this requires an admin certificate.
    ///
    /// # Errors
    /// Returns [`Error::Unknown`] if a node may have staged the changes and no other accepts them.
    /// Staging the same [`NewChange`]s again is idempotent. Returns [`Error::Unreachable`] if they
    /// could not be sent.
    pub async fn stage(
        &self,
        changes: Vec<NewChange>,
        only_plan: bool,
        timeout: Duration,
    ) -> Result<Result<ChangePreview, StageError>, Error> {
        let deadline = deadline_after(timeout);
        let mut unknown = None;
        let mut old_nodes = BTreeSet::new();
        let mut last = Err(Error::Unreachable("no node is known".into()));
        for address in self.addresses() {
            let timeout = left(deadline).min(ONE_NODE_TIMEOUT);
            match self.stage_at(&address, changes.clone(), only_plan, timeout).await {
                Ok(Err(StageError::Unsupported { needed, nodes })) => {
                    old_nodes.extend(nodes);
                    let nodes = old_nodes.iter().cloned().collect();
                    last = Ok(Err(StageError::Unsupported { needed, nodes }));
                }
                Ok(Err(why)) if why.may_retry_elsewhere() => last = Ok(Err(why)),
                Ok(Ok(preview)) => return Ok(Ok(preview)),
                Ok(Err(why)) => {
                    last = Ok(Err(why));
                    break;
                }
                Err(error) if error.is_definite() => last = last.or(Err(error)),
                Err(error) => unknown = Some(error),
            }
        }
        unknown.map_or(last, Err)
    }

    /// Like [`Client::stage`], but only through the node at `address`.
    ///
    /// # Errors
    /// See [`Client::stage`].
    pub async fn stage_at(
        &self,
        address: &str,
        changes: Vec<NewChange>,
        only_plan: bool,
        timeout: Duration,
    ) -> Result<Result<ChangePreview, StageError>, Error> {
        let stage =
            async |connection: &Connection| connection.stage(changes, only_plan, timeout).await;
        if only_plan {
            return self.call_at(address, None, timeout, stage).await;
        }
        self.change_at(address, timeout, stage).await
    }

    /// Returns the progress of a staged change, according to [`Client::members`].
    ///
    /// # Errors
    /// Returns [`Error::Unreachable`] if no node responds.
    pub async fn progress(&self, change: &NewChange, timeout: Duration) -> Result<Progress, Error> {
        Ok(self.members(timeout).await?.progress(change))
    }

    /// Returns whether the current layout reflects `change`, according to [`Client::members`].
    ///
    /// A node that was removed or replaced may still have the only copy of a write. Keep its disk
    /// until a [barrier](Client::barrier) has succeeded.
    ///
    /// # Errors
    /// Returns [`Error::Unreachable`] if no node responds.
    pub async fn fulfils(&self, change: &NewChange, timeout: Duration) -> Result<bool, Error> {
        Ok(self.members(timeout).await?.fulfils(change))
    }

    /// Starts *reaping* (garbage collection of tombstones) on the node at `address`, for the
    /// partitions of which it is the first owner. Cancelled add_ids up to `up_to` are collected
    /// too. The node takes the age of `up_to` by its own clock as the minimum age, and collects
    /// only ids that are as old by every node's clock.
    ///
    /// Returns once the run has started, or with a [`ReapError`] if it did not; poll
    /// [`Client::reaping_at`]. With TLS this requires an admin certificate.
    ///
    /// # Errors
    /// Returns [`Error::Unreachable`] if the request could not be sent, and [`Error::Unknown`] if
    /// the run may have started. A retry during the run gets [`ReapError::UnderWay`].
    pub async fn reap_at(
        &self,
        address: &str,
        up_to: Option<AddId>,
        timeout: Duration,
    ) -> Result<Result<(), ReapError>, Error> {
        let reap = async |connection: &Connection| connection.reap(up_to, timeout).await;
        self.change_at(address, timeout, reap).await
    }

    /// Returns the progress of reaping on the node at `address`.
    ///
    /// # Errors
    /// Returns [`Error::Unreachable`] if the node does not respond.
    pub async fn reaping_at(&self, address: &str, timeout: Duration) -> Result<ReapSeen, Error> {
        self.call_at(address, None, timeout, async |connection| connection.reaping(timeout).await)
            .await
    }

    /// Merges an object from a backup into a bucket that is closed for `restore`, or with `None`
    /// into an open one. The write always uses a strict quorum.
    ///
    /// # Errors
    /// Returns [`Error::Refused`] if the bucket is in another state or the object is invalid, and
    /// [`Error::Unknown`] if the write was not acknowledged. It is safe to retry only in a closed
    /// bucket.
    #[doc(hidden)]
    pub async fn restore(
        &self,
        key: &[u8],
        restore: Option<RestoreId>,
        object: Object,
        options: &Options,
    ) -> Result<Written, Error> {
        self.write(key, Operation::Restore { restore, object }, &options.clone().strict()).await
    }

    /// Returns one page of the records that `node` at `address` stores for a partition, hints
    /// included, or a [`CopyError`] if the node rejects the query. With TLS this requires an admin
    /// certificate.
    ///
    /// # Errors
    /// Returns [`Error::Unreachable`] if the node does not respond. It is safe to retry.
    #[doc(hidden)]
    pub async fn copies_at(
        &self,
        address: &str,
        node: NodeId,
        query: CopyQuery,
        timeout: Duration,
    ) -> Result<Result<CopyPage, CopyError>, Error> {
        let copies = async |connection: &Connection| connection.copies(query, timeout).await;
        self.call_at(address, Some(node), timeout, copies).await
    }
}

fn knows_cluster(standing: Standing) -> bool {
    matches!(standing, Standing::Member | Standing::Draining)
}

/// Returns the instant at which a timeout expires. An [`Instant`] cannot hold [`Duration::MAX`].
pub(crate) fn deadline_after(timeout: Duration) -> Instant {
    const TEN_YEARS: Duration = Duration::from_secs(10 * 365 * 86_400);
    Instant::now() + timeout.min(TEN_YEARS)
}

pub(crate) fn left(deadline: Instant) -> Duration {
    deadline.saturating_duration_since(Instant::now())
}

/// Returns whether a node is a member or is draining. Only these hold data.
pub(crate) fn is_listed(row: &MemberStatus, members: &Members) -> bool {
    row.is_member() || members.view.as_ref().is_some_and(|view| view.draining.contains(&row.node))
}

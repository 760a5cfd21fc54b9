//! The directory: what a client needs to route requests.

use std::{collections::BTreeMap, sync::Arc};

use cartwheel_protocol::{
    bucket::{Bucket, BucketName, RestoreId},
    id::{ClusterId, NodeId},
    key::{Key, Partition},
    ring::{Layout, Member},
    view::{Epoch, View},
};
use serde::{Deserialize, Serialize};

/// A node's view of the cluster, with the addresses at which the members can be reached.
///
/// The view is validated when it is decoded. Its layouts may have outdated addresses, because a
/// node that moves announces that by gossip before a layout change records it (rule I2).
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Directory {
    /// The cluster's id.
    pub cluster: u64,
    /// The current layout, and the next one during a change.
    pub view: View,
    /// The members of the current layout with their latest addresses, sorted by id.
    pub members: Vec<Member>,
    /// The members that only the next layout has, likewise.
    pub joining: Vec<Member>,
}

impl Directory {
    /// Builds the directory for a view. `addresses` take precedence over those in its layouts.
    pub fn new(cluster: ClusterId, view: &View, addresses: &BTreeMap<NodeId, Arc<str>>) -> Self {
        let with_latest_address = |member: &Member| Member {
            address: addresses.get(&member.id).unwrap_or(&member.address).clone(),
            ..member.clone()
        };
        let next = view.next().into_iter().flat_map(|next| next.members());
        let joining = next.filter(|member| view.layout().member(member.id).is_none());
        Self {
            cluster: cluster.0,
            view: view.without_page(),
            members: view.layout().members().iter().map(with_latest_address).collect(),
            joining: joining.map(with_latest_address).collect(),
        }
    }

    /// Returns the current layout, which is the older one during a change.
    pub fn layout(&self) -> &Layout {
        self.view.layout()
    }

    /// Returns the epoch of the view. Directories of one epoch have the same layouts.
    pub fn epoch(&self) -> Epoch {
        self.view.id().epoch()
    }

    /// Returns the number of partitions.
    pub fn partitions(&self) -> u32 {
        self.view.partitions().count()
    }

    /// Returns the buckets that are not deleted, sorted by name.
    pub fn buckets(&self) -> impl Iterator<Item = &Bucket> {
        self.layout().live_buckets()
    }

    /// Returns the bucket `name`, if it exists.
    pub fn bucket(&self, name: &str) -> Option<&Bucket> {
        self.buckets().find(|bucket| bucket.name.as_str() == name)
    }

    /// Returns the names of the closed buckets, each with the restore for which it is closed.
    pub fn restores(&self) -> Vec<(BucketName, RestoreId)> {
        self.buckets().filter_map(|of| Some((of.name.clone(), of.restore?))).collect()
    }

    /// Returns the restore for which the bucket `name` is closed, if it is.
    pub fn restore_of(&self, name: &str) -> Option<RestoreId> {
        self.bucket(name)?.restore
    }

    /// Returns the member of the current layout with the id `node`, if there is one.
    pub fn member(&self, node: NodeId) -> Option<&Member> {
        self.members.iter().find(|member| member.id == node)
    }

    /// Returns the partition of `key` in `bucket`, or `None` if the bucket does not exist.
    pub fn partition_of(&self, bucket: &str, key: &[u8]) -> Option<Partition> {
        Some(self.view.partitions().of(&Key::new(self.bucket(bucket)?.name.clone(), key)))
    }

    /// Returns the owners of `key` in `bucket`, or `None` if the bucket does not exist.
    pub fn owners_of(&self, bucket: &str, key: &[u8]) -> Option<Vec<&Member>> {
        Some(self.owners(&Key::new(self.bucket(bucket)?.name.clone(), key)))
    }

    /// Returns the N owners (primary replicas) of a key in preference order, or none if its bucket
    /// does not exist.
    pub fn owners(&self, key: &Key) -> Vec<&Member> {
        let Some(bucket) = self.bucket(key.bucket.as_str()) else { return Vec::new() };
        let owners = self.view.owners(self.view.partitions().of(key), bucket.n);
        owners.iter().filter_map(|owner| self.member(*owner)).collect()
    }
}

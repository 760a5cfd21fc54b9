//! The check that a client's seeds belong to one cluster (I1).

use cartwheel_protocol::id::ClusterId;
use futures::future::join_all;

use super::Routes;
use crate::{connection::Connection, error::Error, service::Directory};

impl Routes {
    /// Fails if another cluster responds at a seed that is not a member's address. The order of the
    /// seeds would then have decided which cluster gets the client's writes.
    pub(crate) async fn check_seeds(&self, directory: &Directory) -> Result<(), Error> {
        if self.connecting.cluster.is_some() || self.seeds.len() == 1 {
            return Ok(());
        }
        let members = &directory.members;
        let mut unlisted = self.seeds.clone();
        unlisted.retain(|seed| members.iter().all(|member| *member.address != **seed));
        let dials = unlisted.iter().map(|seed| Connection::open(seed, &self.connecting));

        let cluster = ClusterId(directory.cluster);
        for (seed, opened) in unlisted.iter().zip(join_all(dials).await) {
            // Seeds may be dead, so a failed dial is no error.
            if let Ok(connection) = opened
                && connection.cluster() != cluster
            {
                let names: Vec<&str> = members.iter().map(|member| &*member.name).collect();
                return Err(Error::Invalid(format!(
                    "the addresses lead to two clusters: {cluster} (members: {}) and {} at {seed}",
                    names.join(", "),
                    connection.cluster()
                )));
            }
        }
        Ok(())
    }
}

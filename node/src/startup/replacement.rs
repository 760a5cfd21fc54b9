//! Automatic replacement: a node whose store is unusable gets a new id only if the cluster can do
//! without that store's data (rules I3 and L3).
//!
//! If many stores were rolled back or corrupted at once and each replaced itself independently,
//! data held only by those stores would leave the cluster. The node therefore asks the members to
//! agree on its replacement. If they do not, it exits and leaves its store in place.

use std::time::{Duration, Instant};

use cartwheel_protocol::{
    format::Formats,
    id::{ClusterId, NodeId},
};
use cartwheel_rpc::{
    codec::Frames,
    connect::dial,
    handshake::{Hello, Kind},
    members::{Members, NewChange, StagedChange},
    service::{ClientApiClient, Seat},
};
use tarpc::{client, context};
use tokio::time::sleep;

use crate::{
    config::NodeConfig,
    error::NodeError,
    store::{StoreId, quarantine::successor_of},
    transport::Limits,
};

/// Time for which a node asks before it stops. The others must come to suspect it first.
const TIMEOUT: Duration = Duration::from_secs(60);
/// Pause between two rounds of questions.
const ASK_EVERY: Duration = Duration::from_millis(500);

/// Whether the node can be replaced without an operator. That needs a name for the new node, and a
/// seed.
pub(crate) fn can_auto_replace(config: &NodeConfig) -> bool {
    config.name.is_some() && !config.seed.is_empty()
}

/// Has the members decree that its successor replaces `old`, whose store is the configured one.
///
/// # Errors
/// [`NodeError::NoReplacement`] with the last reason, when there is no decree in time.
pub(crate) async fn await_successor(
    config: &NodeConfig,
    cluster: ClusterId,
    old: &StoreId,
) -> Result<(), NodeError> {
    let new = successor_of(&config.data)?;
    let mut replacement = Replacement { config, cluster, old: old.id, new, changes: Vec::new() };
    let began = Instant::now();
    loop {
        let mut why = String::new();
        for seed in &config.seed {
            match replacement.ask(seed).await {
                Ok(()) => return Ok(()),
                Err(reason) => why = format!("{seed}: {reason}"),
            }
        }
        if began.elapsed() >= TIMEOUT {
            replacement.withdraw().await;
            return Err(NodeError::NoReplacement { node: old.id, why });
        }
        sleep(ASK_EVERY).await;
    }
}

struct Replacement<'a> {
    config: &'a NodeConfig,
    cluster: ClusterId,
    old: NodeId,
    new: NodeId,
    /// Replacement, once a member has staged it. The same one is staged again and again: the
    /// members that know it may end.
    changes: Vec<NewChange>,
}

impl Replacement<'_> {
    /// Asks one member whether the replacement is decreed, and stages it if not. The error is what
    /// is waited for, or why the member does not answer.
    async fn ask(&mut self, seed: &str) -> Result<(), String> {
        let member = self.connect(seed).await?;
        let members = member.members(context::current()).await;
        let members = members.map_err(|error| error.to_string())?;
        if members.view.is_none() {
            return Err("it has no view yet".to_owned());
        }
        if !members.lists(self.old.0) || members.lists(self.new.0) {
            return Ok(());
        }
        let changes = if self.changes.is_empty() {
            self.replacement(self.seat(&members)?)
        } else {
            self.changes.clone()
        };
        let staged = member.stage(context::current(), changes.clone(), false).await;
        let staged = staged.map_err(|error| error.to_string())?;
        staged.map_err(|refused| refused.to_string())?;
        self.changes = changes;
        Err("the replacement is staged but not decided yet".to_owned())
    }

    /// The changes that give the new node the place of the old one, which is where this process is:
    /// the layout may still have the store where it was before.
    fn replacement(&self, seat: Seat) -> Vec<NewChange> {
        let old = self.old.0;
        let place = StagedChange::Address(old, seat.address.clone());
        let changes = [place, StagedChange::Replace { old, new: seat }];
        changes.map(|change| NewChange::new(change, false)).into()
    }

    async fn connect(&self, seed: &str) -> Result<ClientApiClient, String> {
        let formats = Formats::SPOKEN;
        let tls = self.config.certificate().map_err(|error| error.to_string())?;
        let hello =
            Hello { kind: Kind::Client, cluster: Some(self.cluster), formats, layout: None };
        let Limits { connect, handshake, .. } = Limits::default();
        let dialled = dial(seed, &hello, tls.as_ref(), connect, handshake).await;
        let (stream, welcome) = dialled.map_err(|closed| closed.to_string())?;
        let transport = Frames::of_dialler(welcome.format).over(stream);
        Ok(ClientApiClient::new(client::Config::default(), transport).spawn())
    }

    /// The new node's place, if a majority that lives can decide on it.
    fn seat(&self, members: &Members) -> Result<Seat, String> {
        let listed = || members.rows.iter().filter(|row| members.lists(row.node));
        let all = listed().count();
        let living = listed().filter(|row| !row.is_suspected).count();
        if 2 * living <= all {
            return Err(format!("{living} of {all} members are up, and a majority is required"));
        }
        let row = listed().find(|row| row.node == self.old.0 && row.is_suspected);
        let row = row.ok_or("the node is not suspected yet")?;
        Ok(Seat {
            node: self.new.0,
            name: row.name.clone(),
            address: self.config.advertise.clone().unwrap_or_else(|| row.address.clone()),
            zone: row.zone.clone().unwrap_or_else(|| self.config.zone.clone()),
            weight: self.config.weight,
        })
    }

    /// Takes the staged replacement back: the store stays, and may yet serve again.
    async fn withdraw(&self) {
        let Some(replacement) = self.changes.last() else { return };
        let withdrawal = NewChange::new(StagedChange::Withdraw(replacement.id), false);
        for seed in &self.config.seed {
            if let Ok(member) = self.connect(seed).await
                && let Ok(Ok(_)) =
                    member.stage(context::current(), vec![withdrawal.clone()], false).await
            {
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use cartwheel_rpc::members::RowSeen;

    use super::*;

    fn members(suspected: &[u64]) -> Members {
        let row = |node| RowSeen {
            node,
            zone: Some("z1".to_owned()),
            weight: Some(1),
            is_suspected: suspected.contains(&node),
            ..RowSeen::default()
        };
        Members { rows: (1..=5).map(row).collect(), ..Members::default() }
    }

    #[test]
    fn replacement_needs_a_live_majority_that_suspects_the_node() {
        let config = &NodeConfig::default();
        let cluster = ClusterId(7);
        let old = NodeId(1);
        let new = NodeId(9);
        let replacement = Replacement { config, cluster, old, new, changes: Vec::new() };
        let asked = |suspected: &[u64]| replacement.seat(&members(suspected)).map(|seat| seat.zone);
        assert_eq!(asked(&[1, 2]), Ok("z1".to_owned()));
        assert!(asked(&[2]).expect_err("it seems to live").contains("not suspected yet"));
        assert!(asked(&[1, 2, 3]).expect_err("no majority").contains("2 of 5 members are up"));
    }
}

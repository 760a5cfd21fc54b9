//! The log of membership: layout changes and lost connections, with the names of the nodes.

use std::fmt::Display;

use cartwheel_protocol::{
    id::NodeId,
    membership::Row,
    view::{Epoch, View},
};
use metrics::counter;

use super::io::ControlIo;

impl ControlIo {
    /// Formats `text`, and adds the name of each node whose id it has.
    pub(super) fn named(&self, text: impl Display) -> String {
        with_names(text.to_string(), self.parts.membership.rows())
    }

    /// Logs a new view. A reap bumps the view for every page, so a bump is debug output.
    pub(super) fn log_view(&mut self, view: &View) {
        let id = view.id();
        if self.logged_epoch.replace(id.epoch()) == Some(id.epoch()) {
            tracing::debug!(view = %id, "the view was bumped");
        } else if let Some(next) = view.next() {
            let changes = view.change().commands.iter().map(|staged| self.named(&staged.change));
            let changes = changes.collect::<Vec<_>>().join("; ");
            tracing::info!(view = %id, "changing to {next}: {changes}");
        } else {
            tracing::info!(view = %id, "{} is in effect", view.layout());
        }
    }

    /// Records that a peer computed a different layout from the same decree. Every gossip message
    /// repeats the conflict, so it is logged once per peer and epoch.
    pub(super) fn log_disagreement(&mut self, node: NodeId, epoch: Epoch) {
        counter!("cartwheel_layout_disagreements_total").increment(1);
        if self.disagreeing.insert(node, epoch) != Some(epoch) {
            tracing::error!(
                peer = self.named(node),
                layout = epoch.layout,
                decree = epoch.decree,
                "the peer has a different layout with the same number: the two binaries lay out \
                 a cluster differently; run one version, and replace one of the nodes by a new one"
            );
        }
    }

    /// Logs that the connection to a peer is lost, or open again. Must be called before the
    /// suspicions see the event.
    pub(super) fn log_connection(&self, node: NodeId, is_open: bool) {
        let was_open = !self.suspicions.is_disconnected(node);
        if was_open && !is_open {
            let why = self.parts.dialer.transport.connect_error(node);
            tracing::info!(why, "no connection to {}", self.named(node));
        } else if is_open && !was_open {
            tracing::info!("connected to {}", self.named(node));
        }
    }
}

/// Replaces each node's id by `name (id)`, unless its name already precedes it.
fn with_names<'a>(text: String, rows: impl Iterator<Item = &'a Row>) -> String {
    rows.filter(|row| !row.label.name.is_empty()).fold(text, |text, row| {
        let id = row.node.to_string();
        let name = &row.label.name;
        if text.contains(&format!("{name} {id}")) {
            return text;
        }
        text.replace(&id, &format!("{name} ({id})"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_known_id_gets_its_name_once() {
        let row = |id, name: &str| Row::new(NodeId(id), name.into(), "host:1".into());
        let rows = [row(0xaaaa, "db1"), row(0xbbbb, "db2")];
        let named = with_names("replace naaaa by db2 nbbbb, not ncccc".to_owned(), rows.iter());
        assert_eq!(named, "replace db1 (naaaa) by db2 nbbbb, not ncccc");
    }
}

//! The limits on a cart's removals (rule C1): a coordinator refuses a change exactly if it must.

use cartwheel_protocol::{
    Effect, Input,
    id::AddId,
    record::Storage,
    request::{CartLimit, Operation, Response},
};

use super::{Step, require, step::object_of};
use crate::{Property::LimitsHold, Violation};

impl<S: Storage> Step<'_, S> {
    /// Checks a step in which the node applies or refuses a change of its own client.
    pub(super) fn check_removal_limits(&self) -> Result<(), Violation> {
        let Input::Request { request, .. } = self.input else { return Ok(()) };
        let Operation::Change { cancel, add, .. } = &request.operation else { return Ok(()) };
        let is_refused = self.effects.iter().any(|effect| {
            matches!(effect, Effect::Reply { response: Response::Refused(refusal), .. }
                if refusal.cart_limit() == Some(CartLimit::Removals))
        });
        let key = self.view.place(request.key.clone());
        let before = self.written.iter().find(|(written, _)| *written == key);
        if !is_refused && before.is_none() {
            return Ok(());
        }
        let after = object_of(&self.storage.read(&key));
        let before = before.map_or_else(|| after.clone(), |(_, stored)| object_of(stored));
        if !is_refused && before == after {
            return Ok(());
        }

        let is_unknown = |add_id: &AddId| !before.knows(*add_id);
        let unknown: Vec<AddId> = cancel.iter().copied().filter(is_unknown).collect();
        let is_from_future = |add_id: &AddId| add_id.is_ahead_of(self.time.unix_ms);
        require(!(self.time.is_agreed && unknown.iter().any(is_from_future)), LimitsHold, || {
            format!("{} cancels an unknown id from the future in `{request}`", self.node)
        })?;

        let limit = self.config.max_removals;
        let is_full_for = |new: AddId| {
            let until_ms = self.time.unix_ms.max(new.time_ms());
            before.cancelled().iter().filter(|old| old.time_ms() <= until_ms).count() >= limit
        };
        let added = add.iter().map(|added| added.add_id);
        let newest = added.filter(|add_id| is_unknown(add_id) && !cancel.contains(add_id)).max();
        let must_refuse = newest.is_some_and(is_full_for)
            || !unknown.is_empty() && before.cancelled().len() > 2 * limit;
        require(is_refused == must_refuse, LimitsHold, || {
            let verb = if is_refused { "refuses" } else { "accepts" };
            format!("{} {verb} `{request}` for {before}, with a limit of {limit}", self.node)
        })
    }
}

//! Admission: the inputs that a shard must refuse, those that it must not, and when it may forward
//! one (rules V7, Q1, T1, H2, H3, F1 and I5).

use cartwheel_protocol::{
    Content, Effect, Input, MESSAGE_KINDS, Message,
    context::Binding,
    record::Storage,
    request::{Operation, Refusal, Request, Response},
};

use super::{Step, require};
use crate::{
    Property::{
        ForeignContextsAreRefused, InadmissibleInputIsRefused, LimitsHold, RequestsAreForwardedOnce,
    },
    Violation,
};

impl<S: Storage> Step<'_, S> {
    /// Checks that the step has served, refused or forwarded its input as it must.
    pub(super) fn check_admission(&self) -> Result<(), Violation> {
        let Self { node, input, .. } = self;
        if let Some(reason) = self.reason_to_refuse() {
            let is_served = !self.written.is_empty() || self.effects.iter().any(serves);
            require(!is_served, InadmissibleInputIsRefused, || {
                format!("{node} does not refuse `{input}`, although {reason}")
            })?;
        }

        let Input::Request { request, .. } = input else {
            return require(!self.effects.iter().any(forwards), RequestsAreForwardedOnce, || {
                format!("{node} forwards a request after `{input}`, which is not from its client")
            });
        };
        let binding = || Binding::new(self.config.cluster, &request.key);
        let is_foreign = request.operation.context().is_some_and(|it| !it.is_bound_to(binding()));
        require(!is_foreign || self.written.is_empty(), ForeignContextsAreRefused, || {
            format!("{node} stores `{request}`, which has the context of another key")
        })?;

        let only_removes = matches!(&request.operation, Operation::Delete { .. })
            || matches!(&request.operation, Operation::Change { add, .. } if add.is_empty());
        let is_full = |effect: &Effect| {
            matches!(effect, Effect::Reply { response: Response::Refused(Refusal::DiskFull), .. })
        };
        require(!(only_removes && self.effects.iter().any(is_full)), LimitsHold, || {
            format!("{node} refuses `{request}` for lack of space, although it only removes")
        })
    }

    /// Returns why the shard may neither store nor answer its input, if there is a reason.
    pub(super) fn reason_to_refuse(&self) -> Option<&'static str> {
        let is_request = if let Input::Request { request, .. } = self.input {
            if self.is_closed_to(request) {
                return Some("its bucket is closed for a restore");
            }
            if self.is_other_restore(request) {
                return Some("its bucket is not in the state that the restore expects");
            }
            if self.has_invalid_quorum(request) {
                return Some("its bucket does not permit that quorum");
            }
            !request.operation.is_local()
        } else if let Input::Message { message, .. } = self.input {
            if Some(message.view()) < self.view.reaped().fence && self.has_object(message) {
                return Some("it was sent before the fence of a reap round");
            }
            let asks_for_data = matches!(
                message.content(),
                Some(
                    Content::Write { .. }
                        | Content::Read(_)
                        | Content::Offers(_)
                        | Content::Known(_)
                )
            );
            asks_for_data || is_forward(message)
        } else {
            false
        };
        (is_request && !self.view.is_member(self.node)).then_some("it is not a member")
    }

    fn is_closed_to(&self, Request { key, operation, .. }: &Request) -> bool {
        let is_ordinary = !operation.is_local() && !matches!(operation, Operation::Restore { .. });
        is_ordinary && self.view.bucket(&key.bucket).is_some_and(|bucket| bucket.restore.is_some())
    }

    fn is_other_restore(&self, Request { key, operation, .. }: &Request) -> bool {
        let Operation::Restore { restore, .. } = operation else { return false };
        self.view.bucket(&key.bucket).is_some_and(|bucket| bucket.restore != *restore)
    }

    fn has_invalid_quorum(&self, request: &Request) -> bool {
        let (Some(asked), Some(bucket)) = (request.quorum, self.view.bucket(&request.key.bucket))
        else {
            return false;
        };
        let strict = if request.operation.is_read() { bucket.strict_r } else { bucket.strict_w };
        let least = if request.strict { strict } else { 1 };
        !(least..=bucket.n).contains(&asked)
    }

    /// Whether a message has an object, or a digest that stands for one.
    fn has_object(&self, message: &Message) -> bool {
        matches!(
            message.content(),
            Some(Content::Write { .. } | Content::Copy(Some(_)) | Content::CopyDigest(_))
        ) || message.copies(self.node).is_some_and(|(_, objects)| !objects.is_empty())
    }
}

/// Whether an effect forwards a client's request to another node.
pub(super) fn forwards(effect: &Effect) -> bool {
    matches!(effect, Effect::Send { message, .. } if is_forward(message))
}

fn is_forward(message: &Message) -> bool {
    MESSAGE_KINDS[message.kind()] == "Forward"
}

/// Whether an effect acknowledges, returns or asks for data.
fn serves(effect: &Effect) -> bool {
    match effect {
        Effect::Sync(_) => true,
        Effect::Send { message, .. } => message.content().is_some(),
        Effect::Reply { response, .. } => !matches!(response, Response::Refused(_)),
        Effect::Report(_) | Effect::SetTimer { .. } | Effect::CancelTimer(_) => false,
    }
}

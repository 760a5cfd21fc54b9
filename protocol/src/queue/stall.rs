//! Stalled disks: how a node tells its callers that the node is unwell, not the key hot (rule O3).
//!
//! A node whose disk hangs keeps gossiping while its queues and memory fill up, so it soon refuses
//! everything for overload. The limit that was hit does not show the cause, because a hot key can
//! hit each of them too. The age of the running commit does. A node applies these functions outside
//! its shards, which block on such a disk.

use core::time::Duration;

use crate::{
    message::{Body, Message},
    request::{Refusal, Response},
};

/// The age of a node's running commit from which its callers go elsewhere.
pub const MAX_COMMIT_AGE: Duration = Duration::from_millis(500);

/// Returns the refusal that replaces [`Refusal::Overloaded`] if the running commit is too old.
pub fn instead_of_overload(commit_age: Duration) -> Option<Refusal> {
    (commit_age >= MAX_COMMIT_AGE).then_some(Refusal::DiskStalled)
}

/// Returns the response to send instead of delivering `message`, if that is a forwarded request and
/// the running commit is too old. The forwarder then coordinates the request itself, which after a
/// timeout it could not do for a register put (F1).
pub fn refuse_forwarded(message: &Message, commit_age: Duration) -> Option<Message> {
    let Body::Forward { request, .. } = message.body else { return None };
    // Every wire version has this refusal (U1), and the sender's own view tells it nothing new.
    let body = Body::ForwardOk { request, response: Response::Refused(Refusal::Overloaded) };
    (commit_age >= MAX_COMMIT_AGE).then_some(Message { body, ..*message })
}

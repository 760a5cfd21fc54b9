//! Size estimates, which size output buffers and let drivers bound their queues in bytes.

use crate::{
    message::{Body, DeltaBody, Message, Offer, ReadResult},
    requests::request::{Operation, Request, Response},
    ring::reap_page::{ReapScope, Reapable},
    versions::{delta::Delta, object::Object},
};

/// The approximate size of a message in bytes, encoded or in memory.
pub fn message_size_hint(message: &Message) -> usize {
    const FIXED: usize = 192;
    let content = match &message.body {
        Body::Put { key, object, .. } | Body::Repair { key, object } => {
            key.name.len() + object.size_hint()
        }
        Body::Handoff { offers } => {
            let object = |offer: &Offer| offer.object.as_ref().map_or(0, Object::size_hint);
            offers.iter().map(|offer| 32 + offer.key.name.len() + object(offer)).sum()
        }
        Body::HandoffOk { receipts } => 17 * receipts.len(),
        Body::Sync { known, .. } => 16 * known.len(),
        Body::GetOk { result: ReadResult::Found(object), .. } => object.size_hint(),
        Body::Delta(body) => delta_size_hint(body),
        Body::RecoverOk { key, object, .. } => key.name.len() + object.size_hint(),
        Body::Get { key, .. } | Body::Recover { key } => key.name.len(),
        Body::Forward { asked, .. } => request_size_hint(asked),
        Body::ForwardOk { response, .. } => response_size_hint(response),
        Body::Compare { sums, .. } => 20 * sums.len(),
        Body::CompareOk { differing, .. } => {
            let branches = differing.iter().flat_map(|differing| differing.iter());
            branches.map(|(_, children)| 8 + 17 * children.len()).sum()
        }
        Body::Keys { leaves, keys, .. } => {
            4 * leaves.len() + keys.iter().map(|(key, _)| 32 + key.name.len()).sum::<usize>()
        }
        Body::KeysOk { objects, wanted, .. } => {
            let objects = objects.iter().map(|(key, object)| key.name.len() + object.size_hint());
            objects.sum::<usize>() + wanted.iter().map(|key| 16 + key.name.len()).sum::<usize>()
        }
        Body::SyncPage { objects, .. } => {
            objects.iter().map(|(key, object)| key.name.len() + object.size_hint()).sum()
        }
        Body::Reap { items, .. } => items_size_hint(items),
        Body::PutOk { .. }
        | Body::Judge
        | Body::JudgeOk { .. }
        | Body::Outdated
        | Body::GetOk { result: ReadResult::Absent | ReadResult::Corrupt, .. } => 0,
    };
    FIXED + content
}

/// The approximate size of a request in bytes, encoded or in memory.
pub fn request_size_hint(request: &Request) -> usize {
    let context = request.operation.context().map_or(0, |context| 24 + 20 * context.seen().len());
    let content = match &request.operation {
        Operation::Get | Operation::GetLocal | Operation::AcceptLoss | Operation::Delete { .. } => {
            0
        }
        Operation::Restore { object, .. } => object.size_hint(),
        Operation::Put { value, .. } => 40 + value.len(),
        Operation::Change { cancel, add, .. } => {
            16 * cancel.len() + add.iter().map(|add| 32 + add.item_bytes()).sum::<usize>()
        }
    };
    96 + request.key.name.len() + context + content
}

/// The approximate size of a response in bytes, encoded or in memory.
pub fn response_size_hint(response: &Response) -> usize {
    match response {
        Response::Found { object, context, .. } => {
            48 + object.size_hint() + 20 * context.seen().len()
        }
        Response::Held { object, .. } => 32 + object.size_hint(),
        Response::Written { .. } | Response::Refused(_) => 32,
    }
}

fn delta_size_hint(body: &DeltaBody) -> usize {
    let of = |delta: &Delta| delta.object.size_hint() + 20 * delta.known.len();
    match body {
        DeltaBody::Get { key, seen, .. } => key.name.len() + 20 * seen.len(),
        DeltaBody::GetOk { delta, .. } => of(delta),
        DeltaBody::Put { key, delta, .. } | DeltaBody::Repair { key, delta } => {
            key.name.len() + of(delta)
        }
        DeltaBody::Change { key, change, .. } => {
            key.name.len() + 20 * change.base.len() + change.written.size_hint()
        }
        DeltaBody::PutLacks { key, .. } | DeltaBody::GetIfDifferent { key, .. } => key.name.len(),
        DeltaBody::GetEqual { .. } => 0,
    }
}

fn items_size_hint(items: &[Reapable]) -> usize {
    let actors = |item: &Reapable| match &item.scope {
        ReapScope::Whole => 0,
        ReapScope::Spent(actors) => 16 * actors.len(),
    };
    items.iter().map(|item| 40 + item.key.name.len() + actors(item)).sum()
}

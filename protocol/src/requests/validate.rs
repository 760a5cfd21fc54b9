//! Validation of requests against the limits and their bucket, before anything is started.

use crate::{
    bucket::{Bucket, Kind},
    config::Config,
    id::AddId,
    key::RecordKey,
    limits::{
        MAX_ADDITIONS, MAX_ATTRIBUTES, MAX_KEY, MAX_QUANTITY, MAX_REMOVALS, MAX_SKU, MAX_VALUE,
    },
    membership::ClusterTime,
    requests::request::{Access, Operation, Refusal, Request},
    versions::{
        context::Binding,
        object::{Addition, Object},
        vector_clock::VersionVector,
    },
};

/// Validates a request and returns the quorum it needs.
pub(crate) fn quorum_of(
    request: &Request,
    bucket: &Bucket,
    config: &Config,
) -> Result<u8, Refusal> {
    match request.key.name.len() {
        0 => return Err(Refusal::KeyEmpty),
        len if len > MAX_KEY => return Err(Refusal::KeyTooLong(len)),
        _ => {}
    }
    check_open(&request.operation, bucket)?;
    check_operation(&request.operation, bucket)?;
    let binding = || Binding::new(config.cluster, &request.key);
    let context = request.operation.context();
    mutant!(AcceptForeignContext, let context = None);
    if context.is_some_and(|context| !context.is_bound_to(binding())) {
        return Err(Refusal::ForeignContext);
    }
    check_quorum(request, bucket)
}

/// Refuses client requests to a closed bucket, and restores that do not match the bucket's state.
/// Node-local operations are always allowed.
fn check_open(operation: &Operation, bucket: &Bucket) -> Result<(), Refusal> {
    match operation {
        _ if bucket.is_deleted() && !operation.is_local() => Err(Refusal::UnknownBucket),
        Operation::Restore { restore, .. } if bucket.restore == *restore => Ok(()),
        Operation::Restore { .. } => Err(Refusal::OtherRestore),
        Operation::GetLocal | Operation::AcceptLoss => Ok(()),
        Operation::Get
        | Operation::Put { .. }
        | Operation::Delete { .. }
        | Operation::Change { .. } => bucket.restore.map_or(Ok(()), |_| Err(Refusal::Closed)),
    }
}

fn check_operation(operation: &Operation, bucket: &Bucket) -> Result<(), Refusal> {
    let kind = match operation {
        Operation::Get
        | Operation::GetLocal
        | Operation::AcceptLoss
        | Operation::Restore { .. } => bucket.kind,
        Operation::Put { .. } | Operation::Delete { .. } => Kind::Register,
        Operation::Change { .. } => Kind::Cart,
    };
    if kind != bucket.kind {
        return Err(Refusal::WrongKind(bucket.kind));
    }

    match operation {
        Operation::Put { value, .. } if value.len() > MAX_VALUE => {
            Err(Refusal::ValueTooLong(value.len()))
        }
        Operation::Change { cancel, add, .. } => {
            let named = cancel.len();
            let bound = bucket.cancelled_bound as usize;
            if named > bound {
                return Err(Refusal::TooManyCancels { named, bound });
            }
            if add.len() > MAX_ADDITIONS {
                return Err(Refusal::TooManyAdditions(add.len()));
            }
            add.iter().try_for_each(check_addition)
        }
        // Such an entry would not be stored, or could never be deleted.
        Operation::Restore { object, .. }
            if object.entries().iter().any(|(dot, _)| !object.seen().covers(*dot)) =>
        {
            Err(Refusal::UncoveredEntry)
        }
        Operation::Get
        | Operation::GetLocal
        | Operation::Put { .. }
        | Operation::Delete { .. }
        | Operation::AcceptLoss
        | Operation::Restore { .. } => Ok(()),
    }
}

/// Checks an addition against the limits.
///
/// # Errors
/// Returns the refusal for the first field that is out of range.
pub fn check_addition(addition: &Addition) -> Result<(), Refusal> {
    if addition.sku.is_empty() || addition.sku.len() > MAX_SKU {
        return Err(Refusal::SkuLength(addition.sku.len()));
    }
    if let Some(attributes) = &addition.attributes
        && (attributes.is_empty() || attributes.len() > MAX_ATTRIBUTES)
    {
        return Err(Refusal::AttributesLength(attributes.len()));
    }
    if addition.quantity == 0 || addition.quantity > MAX_QUANTITY {
        return Err(Refusal::Quantity(addition.quantity));
    }
    Ok(())
}

/// Returns the quorum of a request that does not specify one.
pub(crate) fn default_quorum(bucket: &Bucket, access: Access, strict: bool) -> u8 {
    let (default, least) = default_and_strict(bucket, access);
    if strict { default.max(least) } else { default }
}

fn default_and_strict(bucket: &Bucket, access: Access) -> (u8, u8) {
    match access {
        Access::Read => (bucket.r, bucket.strict_r),
        Access::Write => (bucket.w, bucket.strict_w),
    }
}

fn check_quorum(request: &Request, bucket: &Bucket) -> Result<u8, Refusal> {
    let access = Access::of(&request.operation);
    let (_, least) = default_and_strict(bucket, access);
    let asked = request.quorum.unwrap_or_else(|| default_quorum(bucket, access, request.strict));
    if asked == 0 || asked > bucket.n {
        return Err(Refusal::Quorum { asked, n: bucket.n });
    }
    if request.strict && asked < least {
        return Err(Refusal::StrictQuorum { asked, least });
    }
    Ok(asked)
}

/// Checks the sibling limit. A put whose context resolves a sibling is always accepted.
pub(crate) fn check_siblings(
    object: &Object,
    context: &VersionVector,
    max: usize,
) -> Result<(), Refusal> {
    let live = object.entries();
    let resolves = live.iter().any(|(dot, _)| context.covers(*dot));
    if resolves || live.len() < max {
        return Ok(());
    }
    Err(Refusal::TooManySiblings(live.len()))
}

/// Checks that the coordinator's copy of a cart has room for `added` new additions. `kept` is the
/// cart `before` without the additions that the same change cancels.
///
/// A change that does not grow the cart is always accepted, because a merge can leave a cart above
/// the limit.
pub(crate) fn check_cart(
    before: &Object,
    kept: &Object,
    added: usize,
    limit: usize,
) -> Result<(), Refusal> {
    if kept.entries().len() + added <= limit {
        return Ok(());
    }
    // An addition that was coordinated twice has two entries, and counts once.
    if kept.additions().len() + added > limit.max(before.additions().len()) {
        return Err(Refusal::CartFull(limit));
    }
    Ok(())
}

/// Checks that a cart has fewer than `limit` removals, before it takes additions up to `newest`.
///
/// Ids from the future cannot be reaped, and must not block the cart. They count only against an
/// addition that is at least as far ahead, which keeps a fast clock from growing the cart freely.
pub(crate) fn check_removals(
    cart: &Object,
    newest: AddId,
    time: ClusterTime,
    limit: usize,
) -> Result<(), Refusal> {
    let until_ms = time.unix_ms.max(newest.time_ms());
    mutant!(FutureIdsFillCart, let until_ms = u64::MAX);
    let removals = cart.cancelled().partition_point(|add_id| add_id.time_ms() <= until_ms);
    mutant!(RemovalLimitIgnored, let removals = 0);
    if removals >= limit {
        return Err(Refusal::CartFull(MAX_REMOVALS));
    }
    Ok(())
}

/// Checks that a cart may take on the ids in `cancel` that it does not know. The others need no
/// check, because their additions have passed one.
pub(crate) fn check_cancel(
    cart: &Object,
    cancel: &[AddId],
    time: ClusterTime,
    limit: usize,
) -> Result<(), Refusal> {
    let is_unknown = |add_id: &AddId| {
        mutant!(FullCartRefusesRemovals, return true);
        !cart.knows(*add_id)
    };
    let mut future = cancel.iter().filter(|add_id| add_id.is_ahead_of(time.unix_ms));
    let has_time = time.is_agreed;
    mutant!(FutureIdCancelled, let has_time = false);
    if has_time && future.any(is_unknown) {
        return Err(Refusal::TooOld(AddId::first_at(time.unix_ms)));
    }
    if cart.cancelled().len() > limit.saturating_mul(2) && cancel.iter().any(is_unknown) {
        return Err(Refusal::CartFull(MAX_REMOVALS));
    }
    Ok(())
}

/// The record key, bucket and quorum of a validated request.
pub(crate) struct Placement<'a> {
    pub(crate) key: RecordKey,
    pub(crate) bucket: &'a Bucket,
    /// R for a read, or W for a write.
    pub(crate) quorum: u8,
}

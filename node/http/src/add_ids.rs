//! Validation of the add_ids that a caller sends.
//!
//! A cart write must not depend on a read. An id is therefore judged by itself where that is
//! possible, and compared with the cart only as far as one replica answers promptly.

use std::collections::BTreeSet;

use cartwheel_client::{
    AddId, Addition, Cart, Error, ErrorCode, add_id_text, new_add_id, parse_add_id,
};

use crate::{
    Api,
    response::{Failure, bad_request},
};

pub(crate) fn parse(text: &str) -> Result<AddId, Failure> {
    parse_add_id(text).ok_or_else(|| {
        let example = add_id_text(new_add_id());
        let why = format!("add_id {text:?} is not a version 7 UUID such as {example}");
        Failure::new(ErrorCode::AddIdInvalid, why)
    })
}

/// Refuses a change in which an addition would be skipped, because its id occurs twice.
pub(crate) fn check_distinct(remove: &[AddId], add: &[Addition]) -> Result<(), Failure> {
    let mut seen = BTreeSet::from_iter(remove.iter().copied());
    let Some(repeated) = add.iter().find(|added| !seen.insert(added.add_id)) else { return Ok(()) };
    let id = add_id_text(repeated.add_id);
    let why = format!("add_id {id} occurs twice in the change; give each addition a new id");
    Err(Failure::new(ErrorCode::AddIdReused, why))
}

/// Refuses additions whose ids are seen to belong to others.
pub(crate) async fn check_reuse(cart: &Cart, add: &[Addition]) -> Result<(), Failure> {
    cart.check_reuse(add).await.map_err(reuse_failure)
}

/// Converts an error of [`Cart::check_reuse`] or [`Cart::add_with_id`]. For additions with valid
/// ids and attributes, a reused id is the only thing that they find invalid.
pub(crate) fn reuse_failure(error: Error) -> Failure {
    let Error::Invalid(why) = error else { return error.into() };
    Failure::new(ErrorCode::AddIdReused, why)
}

/// Refuses the removal of an id that is seen to belong to another item than `sku`.
pub(crate) async fn check_sku(cart: &Cart, sku: &str, remove: &[AddId]) -> Result<(), Failure> {
    let stored = cart.peek().await;
    let is_foreign = |added: &&Addition| *added.sku != *sku && remove.contains(&added.add_id);
    let Some(foreign) = stored.iter().find(is_foreign) else { return Ok(()) };
    let id = add_id_text(foreign.add_id);
    Err(bad_request(&format!("add_id {id} belongs to another item than {sku:?}")))
}

/// Refuses the removal of random or future ids, which could not be reaped, unless the cart knows
/// them. Only such ids cause a read.
pub(crate) async fn check_removable(
    api: &Api,
    cart: &Cart,
    remove: &[AddId],
) -> Result<(), Failure> {
    let mut invalid = BTreeSet::new();
    for &add_id in remove {
        if api.check_add_id(add_id).await.is_err() {
            invalid.insert(add_id);
        }
    }
    let Some(unknown) = cart.find_unknown(invalid).await? else { return Ok(()) };
    api.check_add_id(unknown).await
}

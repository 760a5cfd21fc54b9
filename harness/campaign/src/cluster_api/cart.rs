//! Conversions between the core's carts and those of a history, for the clients of Cartwheel.

use cartwheel_checker::cart::{Item, Line};
use cartwheel_protocol::{client::cart, id::AddId, object::Addition};
use uuid::Uuid;

use super::CallError;

/// Parses the arguments of an [`Action::Change`](super::Action::Change).
///
/// # Errors
/// Fails if an `add_id` is not a UUID.
pub fn parse_change(
    cancel: &[String],
    add: Option<Item>,
) -> Result<(Vec<AddId>, Option<Addition>), CallError> {
    let cancel = cancel.iter().map(|add_id| parse_add_id(add_id)).collect::<Result<_, _>>()?;
    let addition = |Item { add_id, sku, attributes, quantity, is_setting }| {
        let attributes = attributes.map(Into::into);
        let plain = |add_id| Addition::new(add_id, sku, quantity);
        parse_add_id(&add_id).map(|add_id| Addition { attributes, is_setting, ..plain(add_id) })
    };
    Ok((cancel, add.map(addition).transpose()?))
}

/// Returns an addition as a history records it.
pub fn to_item(addition: &Addition) -> Item {
    Item {
        add_id: add_id_text(addition.add_id),
        sku: String::from(&*addition.sku),
        attributes: addition.attributes.as_deref().map(String::from),
        quantity: addition.quantity,
        is_setting: addition.is_setting,
    }
}

/// Returns a line as a history records it.
pub fn to_line(line: &cart::Line) -> Line {
    Line {
        sku: String::from(&*line.sku),
        attributes: line.attributes.as_deref().map(String::from),
        quantity: line.quantity,
        add_ids: line.additions.iter().map(|added| add_id_text(added.add_id)).collect(),
    }
}

/// Parses an `add_id` from its UUID form in a history.
///
/// # Errors
/// Fails if it is not a UUID.
pub fn parse_add_id(text: &str) -> Result<AddId, CallError> {
    let invalid = |_| CallError::new(true, format!("{text} is not a valid add_id"));
    Uuid::parse_str(text).map(|uuid| AddId(uuid.as_u128())).map_err(invalid)
}

pub(crate) fn add_id_text(add_id: AddId) -> String {
    Uuid::from_u128(add_id.0).into()
}

//! Carts stored as opaque register values, as in the Dynamo paper: the client reads the siblings,
//! merges and modifies them, and writes the result back with the context.

use std::collections::BTreeMap;

use cartwheel_checker::cart::{CartValue, Item};

use crate::{
    cluster_api::{Action, CallError, CallResponse, Cluster},
    workload::{CallOptions, VersionCounts, unexpected},
};

/// Changes a cart by read-modify-write. Only a failed put has an unknown outcome.
pub(super) async fn change(
    cluster: &dyn Cluster,
    bucket: &str,
    operation: &CartValue,
    options: CallOptions,
    versions: &VersionCounts,
) -> Result<(), CallError> {
    let cart = operation.cart();
    let began = cluster.now();
    let as_definite = |error: CallError| CallError { definite: true, ..error };
    let response =
        cluster.call(options.call(bucket, cart, Action::Read)).await.map_err(as_definite)?;
    let CallResponse::Register { values, context, .. } = response else {
        return Err(as_definite(unexpected("the response to a read is not a register")));
    };
    versions.record(values.len());
    let mut items = merge(&values).map_err(as_definite)?;
    if let CartValue::Read { .. } = operation {
        return Ok(());
    }
    items.retain(|item| !operation.cancelled().contains(&item.add_id));
    items.extend(operation.added().cloned());
    let value = write(&items).into_bytes();
    // The read and the put share one timeout.
    let left = options.timeout.saturating_sub(cluster.now().saturating_sub(began));
    let options = CallOptions { timeout: left, ..options };
    cluster.call(options.call(bucket, cart, Action::Put { context, value })).await.map(|_| ())
}

/// Merges siblings into the union of their additions, deduplicated by `add_id`.
pub(super) fn merge(values: &[Vec<u8>]) -> Result<Vec<Item>, CallError> {
    let mut items = BTreeMap::new();
    for value in values {
        let text = std::str::from_utf8(value).map_err(|_| unexpected("a cart is not UTF-8"))?;
        for line in text.lines() {
            let item = parse(line).ok_or_else(|| unexpected("a cart has a malformed line"))?;
            items.insert(item.add_id.clone(), item);
        }
    }
    Ok(items.into_values().collect())
}

/// Encodes items as lines of tab-separated `add_id`, SKU and quantity.
fn write(items: &[Item]) -> String {
    let line = |item: &Item| format!("{}\t{}\t{}\n", item.add_id, item.sku, item.quantity);
    items.iter().map(line).collect()
}

fn parse(line: &str) -> Option<Item> {
    let mut fields = line.split('\t');
    let add_id = fields.next()?;
    let sku = fields.next()?;
    let quantity = fields.next()?;
    let item = Item::new(add_id, sku, quantity.parse().ok()?);
    fields.next().is_none().then_some(item)
}

#[cfg(test)]
mod tests {
    use cartwheel_checker::cart::Item;

    use super::{merge, write};

    fn item(add_id: &str, quantity: u32) -> Item {
        Item::new(add_id, "milk", quantity)
    }

    #[test]
    fn siblings_are_merged_by_id() {
        let one = write(&[item("a", 1), item("b", 2)]).into_bytes();
        let other = write(&[item("b", 2), item("c", 3)]).into_bytes();
        let merged = merge(&[one, other]).expect("two carts");
        assert_eq!(merged, [item("a", 1), item("b", 2), item("c", 3)]);
    }

    #[test]
    fn corrupt_carts_are_rejected() {
        for bad in ["a\tmilk\n", "a\tmilk\tmany\n", "a\tmilk\t1\tmore\n"] {
            assert!(merge(&[bad.as_bytes().to_vec()]).is_err(), "{bad:?}");
        }
        assert!(merge(&[vec![0xff]]).is_err());
    }
}

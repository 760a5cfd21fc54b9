//! Lines: the additions of one SKU with the same attributes, and their quantity (rule C2).

use alloc::{sync::Arc, vec::Vec};

use crate::{
    id::AddId,
    versions::object::{Addition, Sku},
};

/// The live additions of one SKU with the same attributes.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Line {
    /// The item's stock-keeping unit.
    pub sku: Sku,
    /// The item's attributes, as JSON.
    pub attributes: Option<Arc<str>>,
    /// The largest setting plus all plain additions.
    pub quantity: u64,
    /// The additions and settings, oldest first.
    pub additions: Vec<Addition>,
}

impl Line {
    /// Creates a line without additions, to set the quantity of an item that is not in the cart.
    pub fn empty(sku: impl Into<Sku>, attributes: Option<Arc<str>>) -> Self {
        Self { sku: sku.into(), attributes, quantity: 0, additions: Vec::new() }
    }

    /// Returns whether the addition is of this line. SKU and attributes are compared bytewise.
    pub fn matches(&self, addition: &Addition) -> bool {
        self.sku == addition.sku && self.attributes == addition.attributes
    }

    /// Returns the entry that sets this line to `quantity`. The same change must cancel the ids
    /// that [`Session::replaced`](super::Session::replaced) returns.
    pub fn setting(&self, add_id: AddId, quantity: u32) -> Addition {
        let (sku, attributes) = (self.sku.clone(), self.attributes.clone());
        Addition { add_id, sku, attributes, quantity, is_setting: true }
    }
}

/// Groups additions with distinct ids into lines, sorted by SKU and attributes.
pub fn lines<'a>(additions: impl IntoIterator<Item = &'a Addition>) -> Vec<Line> {
    let item = |added: &'a Addition| (&added.sku, &added.attributes);
    let mut sorted: Vec<&Addition> = additions.into_iter().collect();
    sorted.sort_unstable_by_key(|&added| (item(added), added.add_id));

    let mut lines = Vec::with_capacity(sorted.len());
    for group in sorted.chunk_by(|&one, &other| item(one) == item(other)) {
        let additions: Vec<Addition> = group.iter().copied().cloned().collect();
        let (sku, attributes) = item(group[0]);
        let quantity = quantity(&additions);
        lines.push(Line { sku: sku.clone(), attributes: attributes.clone(), quantity, additions });
    }
    lines
}

/// Settings that are live together were concurrent, since a setting cancels those that it saw.
fn quantity(additions: &[Addition]) -> u64 {
    let quantities = |is_setting: bool| {
        let of_kind = additions.iter().filter(move |added| added.is_setting == is_setting);
        of_kind.map(|added| u64::from(added.quantity))
    };
    let set = quantities(true).max().unwrap_or(0);
    mutant!(SettingsAddUp, let set = quantities(true).sum::<u64>());
    let added: u64 = quantities(false).sum();
    mutant!(SettingHidesAdditions, let added = if set > 0 { 0 } else { added });
    set + added
}

#[cfg(test)]
mod tests {
    use super::*;

    fn quantities(additions: &[Addition]) -> Vec<u64> {
        lines(additions).iter().map(|line| line.quantity).collect()
    }

    #[test]
    fn concurrent_settings_give_the_larger_and_an_addition_still_counts() {
        let milk = Line::empty("milk", None);
        let settings = [milk.setting(AddId(1), 5), milk.setting(AddId(2), 3)];
        assert_eq!(quantities(&settings), [5]);
        let added = [Addition::new(AddId(3), "milk", 2), Addition::new(AddId(4), "milk", 2)];
        assert_eq!(quantities(&[settings, added].concat()), [9]);
    }

    #[test]
    fn addition_matches_only_the_line_with_its_sku_and_attributes() {
        let milk = Addition::new(AddId(1), "milk", 1);
        assert!(Line::empty("milk", None).matches(&milk));
        assert!(!Line::empty("eggs", None).matches(&milk));
        assert!(!Line::empty("milk", Some("1".into())).matches(&milk));
    }

    #[test]
    fn attributes_are_compared_bytewise() {
        let shirt = |id, attributes: Option<&str>| Addition {
            attributes: attributes.map(Arc::from),
            ..Addition::new(AddId(id), "shirt", 1)
        };
        let shirts = [
            shirt(1, Some(r#"{"size":"M"}"#)),
            shirt(2, Some(r#"{"size": "M"}"#)),
            shirt(3, None),
            shirt(4, Some(r#"{"size":"M"}"#)),
        ];
        assert_eq!(quantities(&shirts), [1, 1, 2]);
    }

    #[test]
    fn lines_are_sorted_by_sku_and_their_additions_by_id() {
        let added = [(3, "milk"), (2, "eggs"), (1, "milk")]
            .map(|(id, sku)| Addition::new(AddId(id), sku, 1));
        let ids = |line: &Line| line.additions.iter().map(|added| added.add_id.0).collect();
        let ids: Vec<Vec<u128>> = lines(&added).iter().map(ids).collect();
        assert_eq!(ids, [&[2][..], &[1, 3]]);
    }
}

//! Tests of expressions, with texts from DynamoDB's documentation.

use uuid::Uuid;

use super::*;
use crate::{
    call::WriteId,
    clock::Now,
    items::{Record, Stored, Write, WriteError},
    tables::Table,
    value::Attributes,
};

fn scope() -> Scope {
    let names = [("#pr", "ProductReviews"), ("#one", "One")];
    let values = r#"{":a": {"L": [{"N": "4"}]}, ":n": {"N": "2"}, ":t": {"S": "x"}}"#;
    let names = names.map(|(name, of)| (name.to_owned(), of.to_owned()));
    Scope::new(names.into(), serde_json::from_str(values).expect("values"))
}

fn item() -> Attributes {
    let json = r#"{"Price": {"N": "52"}, "Color": {"L": [{"S": "Black"}]},
        "ProductReviews": {"M": {"FiveStar": {"L": [{"S": "Excellent!"}]}}}}"#;
    serde_json::from_str(json).expect("an item")
}

/// Applies an update expression to [`item`], and returns the new item.
fn apply(expression: &str) -> Result<Attributes> {
    let table = Table::example("Products");
    let key: Attributes = serde_json::from_str(r#"{"id": {"S": "1"}}"#).expect("a key");
    let place = table.place(&key)?;
    let now = Now { micros: 1, is_cluster_time: true };
    let mut record = Record::decode(&table, Stored::Register(Vec::new()), true, now)?;
    let put = Write::Put(item().into_iter().chain(key).collect());
    record.write(&place, &put, WriteId(Uuid::new_v4())).expect("a valid item");
    let write = Write::Update(update(expression, &mut scope())?);
    match record.write(&place, &write, WriteId(Uuid::new_v4())) {
        Ok(written) => Ok(written.new),
        Err(WriteError::Refused(error)) => Err(error),
        Err(WriteError::NeedsOwners) => panic!("the read was strict"),
    }
}

fn json(attributes: &Attributes, name: &str) -> String {
    serde_json::to_string(&attributes.get(name)).expect("JSON")
}

#[test]
fn set_operands_read_the_item_before_the_update() {
    for (expression, name, expected) in [
        ("SET Price = Price - :n", "Price", r#"{"N":"50"}"#),
        ("set Price = if_not_exists(Price, :n)", "Price", r#"{"N":"52"}"#),
        ("SET Size = if_not_exists(Size, :n) + :n", "Size", r#"{"N":"4"}"#),
        ("SET #pr.FiveStar[0] = :t", "ProductReviews", r#"{"M":{"FiveStar":{"L":[{"S":"x"}]}}}"#),
        ("SET #pr.#one = :n REMOVE #pr.FiveStar", "ProductReviews", r#"{"M":{"One":{"N":"2"}}}"#),
        ("SET Color = list_append(:a, Color)", "Color", r#"{"L":[{"N":"4"},{"S":"Black"}]}"#),
        ("SET Color[9] = :t", "Color", r#"{"L":[{"S":"Black"},{"S":"x"}]}"#),
        ("REMOVE Color[0], Color2", "Color", r#"{"L":[]}"#),
        ("SET A = Price, Price = :n", "A", r#"{"N":"52"}"#),
    ] {
        let after = apply(expression).unwrap_or_else(|error| panic!("{expression}: {error}"));
        assert_eq!(json(&after, name), expected, "{expression}");
    }
}

#[test]
fn invalid_expressions_are_explained() {
    for (expression, why) in [
        ("SET Price :n", ":n"),
        ("SET Price = ", "<EOF>"),
        ("SET Price = :x", ":x"),
        ("SET #x = :n", "#x"),
        ("GIVE Price :n", "GIVE"),
        ("SET Price = Size + :n", "does not exist"),
        ("SET Price = Price + :t", "incorrect data type: S"),
        ("SET Price = size(Price)", "size"),
        ("SET Nothing.there = :n", "invalid for update"),
        ("SET Price = :n, Price = :n", "overlap"),
        ("SET #pr = :n REMOVE #pr.One", "overlap"),
        ("SET A = :n SET B = :n", "only be used once"),
        ("SET Price = :n;", ";"),
        ("SET é = :n", "é"),
    ] {
        let error = apply(expression).expect_err(expression);
        assert!(error.message.contains(why), "{expression}: {error}");
    }
    let nested = format!("SET A = {}:n", "if_not_exists(A, ".repeat(10_000));
    assert!(apply(&nested).is_err());
}

#[test]
fn every_name_and_value_must_be_used() {
    let mut scope = scope();
    projection("#pr, #one.a[1]", &mut scope).expect("paths");
    let error = scope.finish().expect_err("no value was used");
    assert!(error.message.contains("ExpressionAttributeValues") && error.message.contains(":a"));
}

#[test]
fn conditions_hold_or_do_not() {
    let values = r#"{":n": {"N": "52"}, ":m": {"N": "60"}, ":t": {"S": "Ex"}, ":l": {"S": "L"}}"#;
    for (expression, expected) in [
        ("Price = :n", true),
        ("Price <> :n OR Price >= :m", false),
        ("NOT Price < :n AND Price <= :m", true),
        ("Price BETWEEN :n AND :m AND attribute_exists(Color)", true),
        ("Price IN (:m, :t)", false),
        ("Nothing = :n or attribute_not_exists(Nothing)", true),
        ("Nothing < :n", false),
        ("Nothing <> :n", true),
        ("begins_with(ProductReviews.FiveStar[0], :t)", true),
        ("contains(Color, :t) OR (attribute_type(Color, :l) AND size(Color) < :n)", true),
        ("begins_with(:t, ProductReviews.FiveStar[0]) OR contains(:t, Nothing)", false),
        ("begins_with(:t, :t) AND size(:t) < :n AND NOT attribute_type(:t, :l)", true),
        ("Price < :t", false),
    ] {
        let values = serde_json::from_str(values).expect("values");
        let condition = condition(expression, &mut Scope::new(BTreeMap::new(), values));
        let holds = condition.and_then(|condition| condition.holds(&item()));
        assert_eq!(holds, Ok(expected), "{expression}");
    }
    for wrong in ["Price", "Price = ", "Price == :n", "(Price = :n", "Price BETWEEN :n", "NOT"] {
        assert!(condition(wrong, &mut scope()).is_err(), "{wrong}");
    }
    for (expression, is_valid) in
        [("Price = :b", true), ("Price < :b", false), (":b >= Price", false)]
    {
        let values = serde_json::from_str(r#"{":b": {"BOOL": true}}"#).expect("values");
        let parsed = condition(expression, &mut Scope::new(BTreeMap::new(), values));
        assert_eq!(parsed.is_ok(), is_valid, "{expression}");
    }
    assert!(condition(&"(".repeat(100_000), &mut scope()).is_err());
    assert!(condition(&"NOT ".repeat(100_000), &mut scope()).is_err());
}

#[test]
fn repeating_a_placeholder_cannot_multiply_a_large_value() {
    let parse = |uses: usize| {
        let list = Value::L(vec![Value::Null(true); 2_000]);
        let mut scope = Scope::new(BTreeMap::new(), [(":l".to_owned(), list)].into());
        condition(&format!("a IN ({})", vec![":l"; uses].join(", ")), &mut scope)
    };
    assert!(parse(3).is_ok());
    assert!(parse(4).is_err_and(|error| error.message.contains("repeated placeholders")));
}

/// A chain of a hundred thousand overflowed the stack, which ended the node.
#[test]
fn a_long_chain_of_conditions_is_refused() {
    let chain = |links: usize| condition(&vec!["a=b"; links].join(" OR "), &mut scope());
    assert_eq!(chain(580).and_then(|chain| chain.holds(&item())), Ok(false));
    assert!(chain(100_000).is_err_and(|error| error.message.contains("4096")));
}

//! The JSON form of a cart. It is written directly, because most of it is field names and ids,
//! which serde would scan for characters to escape.

use std::io;

use cartwheel_client::{AddId, Addition, CartContents, Line};
use serde::Serialize;
use serde_json::{
    ser::{CompactFormatter, Formatter, PrettyFormatter},
    value::RawValue,
};
use uuid::Uuid;

/// The space to reserve per line, which suffices for one addition without attributes.
const LINE_BYTES: usize = 256;

/// The JSON form of a cart, as `GET /v1/carts/{cart}` returns it.
pub struct ShownCart<'a> {
    contents: &'a CartContents,
    session: &'static str,
}

/// Writes JSON with the punctuation and white space of `F`.
struct Writer<F> {
    text: Vec<u8>,
    format: F,
    is_first_field: bool,
}

impl<'a> ShownCart<'a> {
    /// Describes a read. `session` is `complete`, `truncated` or `invalid`.
    pub fn new(contents: &'a CartContents, session: &'static str) -> Self {
        Self { contents, session }
    }

    /// Returns indented JSON.
    pub fn to_pretty_json(&self) -> String {
        String::from_utf8(self.encode(PrettyFormatter::new())).expect("JSON is UTF-8")
    }

    /// Returns compact JSON.
    pub(crate) fn to_json(&self) -> Vec<u8> {
        self.encode(CompactFormatter)
    }

    fn encode(&self, format: impl Formatter) -> Vec<u8> {
        let text = Vec::with_capacity(LINE_BYTES * (1 + self.contents.items.len()));
        let mut out = Writer { text, format, is_first_field: true };
        out.object(|out| out.cart(self.contents, self.session)).expect("a vector can grow");
        out.text
    }
}

impl<F: Formatter> Writer<F> {
    fn cart(&mut self, cart: &CartContents, session: &str) -> io::Result<()> {
        self.objects("items", &cart.items, |out, line| out.line(line, &cart.from_session))?;
        self.objects("hidden", &cart.hidden, Self::hidden)?;
        self.scalar("degraded", cart.degraded)?;
        self.scalar("owners", cart.owners)?;
        self.scalar("session", session)
    }

    fn line(&mut self, line: &Line, from_session: &[AddId]) -> io::Result<()> {
        self.item(&line.sku, line.attributes.as_deref())?;
        self.scalar("quantity", line.quantity)?;
        self.field("add_ids", |out| out.array(&line.additions, Self::add_id))?;
        self.objects("additions", &line.additions, |out, added| {
            out.field("add_id", |out| out.add_id(added))?;
            out.scalar("quantity", added.quantity)?;
            out.scalar("setting", added.is_setting)?;
            out.scalar("from_session", from_session.contains(&added.add_id))
        })
    }

    fn hidden(&mut self, added: &Addition) -> io::Result<()> {
        self.field("add_id", |out| out.add_id(added))?;
        self.item(&added.sku, added.attributes.as_deref())?;
        self.scalar("quantity", added.quantity)?;
        self.scalar("setting", added.is_setting)
    }

    /// The nodes do not parse attributes, so a client other than ours may have stored any text,
    /// which is then shown as a JSON string.
    fn item(&mut self, sku: &str, attributes: Option<&str>) -> io::Result<()> {
        self.scalar("sku", sku)?;
        let Some(text) = attributes else { return Ok(()) };
        match serde_json::from_str::<&RawValue>(text) {
            Ok(json) => self.scalar("attributes", json),
            Err(_) => self.scalar("attributes", text),
        }
    }

    fn add_id(&mut self, added: &Addition) -> io::Result<()> {
        let id = Uuid::from_u128(added.add_id.0).hyphenated();
        self.unescaped(id.encode_lower(&mut Uuid::encode_buffer()))
    }

    #[inline]
    fn scalar(&mut self, name: &str, value: impl Serialize) -> io::Result<()> {
        self.field(name, |out| Ok(serde_json::to_writer(&mut out.text, &value)?))
    }

    fn objects<T>(
        &mut self,
        name: &str,
        items: &[T],
        fields: impl Fn(&mut Self, &T) -> io::Result<()>,
    ) -> io::Result<()> {
        self.field(name, |out| out.array(items, |out, item| out.object(|out| fields(out, item))))
    }

    #[inline]
    fn field(
        &mut self,
        name: &str,
        value: impl FnOnce(&mut Self) -> io::Result<()>,
    ) -> io::Result<()> {
        self.format.begin_object_key(&mut self.text, self.is_first_field)?;
        self.unescaped(name)?;
        self.format.end_object_key(&mut self.text)?;
        self.format.begin_object_value(&mut self.text)?;
        value(self)?;
        self.is_first_field = false;
        self.format.end_object_value(&mut self.text)
    }

    fn object(&mut self, fields: impl FnOnce(&mut Self) -> io::Result<()>) -> io::Result<()> {
        self.format.begin_object(&mut self.text)?;
        self.is_first_field = true;
        fields(self)?;
        self.format.end_object(&mut self.text)
    }

    fn array<T>(
        &mut self,
        items: &[T],
        value: impl Fn(&mut Self, &T) -> io::Result<()>,
    ) -> io::Result<()> {
        self.format.begin_array(&mut self.text)?;
        for (index, item) in items.iter().enumerate() {
            self.format.begin_array_value(&mut self.text, index == 0)?;
            value(self, item)?;
            self.format.end_array_value(&mut self.text)?;
        }
        self.format.end_array(&mut self.text)
    }

    /// Writes a string that has no character to escape.
    #[inline]
    fn unescaped(&mut self, text: &str) -> io::Result<()> {
        self.format.begin_string(&mut self.text)?;
        self.format.write_string_fragment(&mut self.text, text)?;
        self.format.end_string(&mut self.text)
    }
}

#[cfg(test)]
mod tests {
    use cartwheel_client::add_id_text;

    use super::*;

    /// Any valid context: the JSON omits it.
    const CONTEXT: &str =
        "0376c4145e7d278026020100000000000000010102000000000000000105000dae3ca4ce0884c8";

    fn cart(items: Vec<Line>) -> CartContents {
        CartContents {
            items,
            from_session: vec![AddId(0xb)],
            hidden: Vec::new(),
            cancelled: Vec::new(),
            context: CONTEXT.parse().expect("a context"),
            owners: 2,
            fallbacks: 0,
            degraded: false,
        }
    }

    fn compact(cart: &CartContents) -> String {
        String::from_utf8(ShownCart::new(cart, "complete").to_json()).expect("UTF-8")
    }

    fn with_attributes(text: &str) -> String {
        compact(&cart(vec![Line::empty("shirt", Some(text.into()))]))
    }

    #[test]
    fn compact_json_has_every_field_in_order() {
        let tea = Line::empty("thé\"\n", None);
        let hat = Line::empty("hat", Some("[1]".into()));
        let additions =
            vec![Addition::new(AddId(0xa), tea.sku.clone(), 1), tea.setting(AddId(0xb), 2)];
        let hidden = vec![hat.setting(AddId(0xc), 4)];
        let items = vec![Line { quantity: 3, additions, ..tea }, hat];
        let expected = concat!(
            r#"{"items":[{"sku":"thé\"\n","quantity":3,"add_ids":["A","B"],"additions":["#,
            r#"{"add_id":"A","quantity":1,"setting":false,"from_session":false},"#,
            r#"{"add_id":"B","quantity":2,"setting":true,"from_session":true}]},"#,
            r#"{"sku":"hat","attributes":[1],"quantity":0,"add_ids":[],"additions":[]}],"#,
            r#""hidden":[{"add_id":"C","sku":"hat","attributes":[1],"quantity":4,"#,
            r#""setting":true}],"degraded":false,"owners":2,"session":"complete"}"#,
        );
        let [a, b, c] = [0xa, 0xb, 0xc].map(|id| add_id_text(AddId(id)));
        let expected = expected.replace('A', &a).replace('B', &b).replace('C', &c);
        assert_eq!(compact(&CartContents { hidden, ..cart(items) }), expected);
    }

    #[test]
    fn pretty_json_indents_all_but_attributes() {
        let cart = cart(vec![Line::empty("hat", Some("[1]".into()))]);
        let expected = r#"{
  "items": [
    {
      "sku": "hat",
      "attributes": [1],
      "quantity": 0,
      "add_ids": [],
      "additions": []
    }
  ],
  "hidden": [],
  "degraded": false,
  "owners": 2,
  "session": "truncated"
}"#;
        assert_eq!(ShownCart::new(&cart, "truncated").to_pretty_json(), expected);
    }

    #[test]
    fn attributes_pass_through_unparsed() {
        let odd = r#"{"z": 1.50, "a":"\u00e9", "z":1e400}"#;
        assert!(with_attributes(odd).contains(&format!(r#""attributes":{odd},"#)));
    }

    #[test]
    fn stored_attributes_that_are_not_json_cannot_forge_fields() {
        let forged = r#"1,"quantity":99"#;
        let cart: serde_json::Value = serde_json::from_str(&with_attributes(forged)).expect("JSON");
        assert_eq!(cart["items"][0]["attributes"], forged);
    }
}

//! Table tags: `TagResource`, `UntagResource` and `ListTagsOfResource`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};

use super::{
    Table,
    mode::{MODE_TAG, Mode},
    name_in_arn,
};
use crate::{
    Gateway,
    api::parse,
    error::{ApiError, Result},
};

/// The maximum number of tags on a table, besides its mode. This and the lengths are DynamoDB's
/// limits.
const MAX_TAGS: usize = 50;
const MAX_KEY_CHARS: usize = 128;
const MAX_VALUE_CHARS: usize = 256;

/// The prefix of tags that configure Cartwheel itself. Unknown ones are refused, so that a misspelt
/// [`MODE_TAG`] does not silently create an available table.
const RESERVED_PREFIX: &str = "cartwheel:";

/// The tags of a table: values by key.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub(super) struct Tags(BTreeMap<String, String>);

/// A tag in a request.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Tag {
    key: String,
    value: String,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct TagResource {
    resource_arn: String,
    tags: Vec<Tag>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct UntagResource {
    resource_arn: String,
    tag_keys: Vec<String>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ListTagsOfResource {
    resource_arn: String,
}

impl Tags {
    /// Adds tags, replacing those with the same keys.
    ///
    /// # Errors
    /// A tag is invalid or reserved, or there would be too many. Discard `self` in that case.
    pub(super) fn insert(&mut self, tags: &[Tag]) -> Result<()> {
        for tag in tags {
            tag.check()?;
            self.0.insert(tag.key.clone(), tag.value.clone());
            if self.0.len() > MAX_TAGS + usize::from(self.0.contains_key(MODE_TAG)) {
                return Err(ApiError::invalid(format!("Tags: a table has at most {MAX_TAGS}")));
            }
        }
        Ok(())
    }

    /// Returns the table's mode. A table without the tag is available.
    pub(super) fn mode(&self) -> Mode {
        self.0.get(MODE_TAG).and_then(|name| Mode::named(name)).unwrap_or(Mode::Available)
    }

    /// Sets the mode of a new table, unless its tags already name one. Returns whether it was set.
    pub(super) fn set_default_mode(&mut self, mode: Mode) -> bool {
        let is_missing = !self.0.contains_key(MODE_TAG);
        self.0.entry(MODE_TAG.to_owned()).or_insert_with(|| mode.to_string());
        is_missing
    }

    /// Applies `change` to the tags of an existing table.
    ///
    /// # Errors
    /// `change` fails, or would alter the table's mode. Discard `self` in that case.
    fn change(&mut self, change: impl FnOnce(&mut Self) -> Result<()>) -> Result<()> {
        let mode = self.mode();
        change(self)?;
        if self.mode() == mode {
            return Ok(());
        }
        Err(ApiError::invalid(format!(
            "{MODE_TAG}: the table is {mode}, and a table's mode never changes; create a new table \
             and copy the items"
        )))
    }
}

impl Tag {
    fn check(&self) -> Result<()> {
        let Self { key, value } = self;
        let why = if !(1..=MAX_KEY_CHARS).contains(&key.chars().count()) {
            format!("a key has 1 to {MAX_KEY_CHARS} characters")
        } else if value.chars().count() > MAX_VALUE_CHARS {
            format!("the value of {key} has more than {MAX_VALUE_CHARS} characters")
        } else if key == MODE_TAG && Mode::named(value).is_none() {
            format!("{MODE_TAG} is atomic or available, not {value:?}")
        } else if key != MODE_TAG && key.to_ascii_lowercase().starts_with(RESERVED_PREFIX) {
            format!(
                "{key} is unknown; the only key that begins with {RESERVED_PREFIX} is {MODE_TAG}"
            )
        } else {
            return Ok(());
        };
        Err(ApiError::invalid(format!("Tags: {why}")))
    }
}

impl Gateway {
    /// Serves `TagResource`.
    pub(crate) async fn tag_resource(&self, request: Json) -> Result<Json> {
        let TagResource { resource_arn, tags } = parse(request)?;
        let insert = |table: &mut Table| {
            table.settings.is_mode_unlisted &= tags.iter().all(|tag| tag.key != MODE_TAG);
            table.settings.tags.change(|all| all.insert(&tags))
        };
        self.change_table(name_in_arn(&resource_arn)?, insert).await?;
        Ok(json!({}))
    }

    /// Serves `UntagResource`. Keys that the table does not have are not an error. Without its tag,
    /// a table keeps its mode.
    pub(crate) async fn untag_resource(&self, request: Json) -> Result<Json> {
        let UntagResource { resource_arn, tag_keys } = parse(request)?;
        let remove = |table: &mut Table| {
            for key in &tag_keys {
                if key != MODE_TAG || !table.is_atomic() {
                    table.settings.tags.0.remove(key);
                } else if self.wire_version() >= 2 {
                    table.settings.is_mode_unlisted = true;
                } else {
                    return Err(ApiError::invalid(format!(
                        "{MODE_TAG} can be removed only after `cartwheel member finalize-upgrade`"
                    )));
                }
            }
            Ok(())
        };
        self.change_table(name_in_arn(&resource_arn)?, remove).await?;
        Ok(json!({}))
    }

    /// Serves `ListTagsOfResource`, always in one page.
    pub(crate) async fn list_tags(&self, request: Json) -> Result<Json> {
        let ListTagsOfResource { resource_arn } = parse(request)?;
        let table = self.current_table(name_in_arn(&resource_arn)?).await?;
        let is_listed = |key: &str| key != MODE_TAG || !table.settings.is_mode_unlisted;
        let tags = table.settings.tags.0.iter().filter(|(key, _)| is_listed(key));
        let tags: Vec<_> = tags.map(|(key, value)| json!({ "Key": key, "Value": value })).collect();
        Ok(json!({ "Tags": tags }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tag(key: &str, value: &str) -> Tag {
        Tag { key: key.to_owned(), value: value.to_owned() }
    }

    #[test]
    fn reserved_and_oversized_tags_are_refused() {
        for (tag, why) in [
            (tag("cartwheel:mode", "Atomic"), "atomic or available"),
            (tag("Cartwheel:Mode", "atomic"), "Cartwheel:Mode is unknown"),
            (tag("", "x"), "1 to 128"),
            (tag(&"k".repeat(129), "x"), "1 to 128"),
            (tag("team", &"v".repeat(257)), "more than 256"),
        ] {
            let error = Tags::default().insert(&[tag]).expect_err(why);
            assert!(error.message.contains(why), "{error}");
        }
    }

    #[test]
    fn full_table_accepts_a_new_value_but_no_new_key() {
        let mut tags = Tags::default();
        let all: Vec<Tag> = (0..MAX_TAGS).map(|number| tag(&number.to_string(), "")).collect();
        assert_eq!(tags.insert(&all), Ok(()));
        assert_eq!(tags.insert(&[tag("0", "new")]), Ok(()));
        assert_eq!(tags.insert(&[tag(MODE_TAG, "atomic")]), Ok(()));
        assert!(tags.insert(&[tag("another", "")]).is_err());
    }
}

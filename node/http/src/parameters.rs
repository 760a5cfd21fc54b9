//! Query parameters of the routes. A parameter is applied or refused, never ignored.

use std::time::Duration;

use cartwheel_client::{AddId, Context, Options};
use percent_encoding::percent_decode_str;

use crate::{
    add_ids,
    response::{Failure, bad_request},
};

/// The most keys that a page of a listing may have.
const MAX_LIMIT: usize = 1_000;
/// The longest timeout of an operation, well below the node's limit for a whole request.
const MAX_TIMEOUT_MS: u64 = 30_000;

/// The parsed query of a request.
#[derive(Debug, Default)]
pub(crate) struct Parameters {
    r: Option<u8>,
    w: Option<u8>,
    strict: Option<bool>,
    timeout: Option<Duration>,
    bucket: Option<String>,
    /// The causal context of a register write.
    pub(crate) context: Option<Context>,
    /// The additions that a removal cancels; never an empty list.
    pub(crate) add_ids: Option<Vec<AddId>>,
    /// The maximum number of keys in a page of a listing.
    pub(crate) limit: Option<usize>,
    /// The position at which a listing continues.
    pub(crate) cursor: Option<String>,
}

impl Parameters {
    /// Parses a query that may contain each of the `allowed` parameters once.
    pub(crate) fn parse(query: Option<&str>, allowed: &[&str]) -> Result<Self, Failure> {
        let mut parameters = Self::default();
        let mut seen = Vec::new();
        for pair in query.unwrap_or_default().split('&').filter(|pair| !pair.is_empty()) {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            let value = percent_decode_str(value).decode_utf8_lossy();
            if seen.contains(&name) {
                return Err(bad_request(&format!("parameter {name} may be given only once")));
            }
            seen.push(name);
            let invalid =
                |expected| bad_request(&format!("invalid {name} {value:?}: expected {expected}"));
            let quorum = || value.parse().map_err(|_| invalid("1 to the bucket's n"));
            match allowed.contains(&name).then_some(name) {
                Some("r") => parameters.r = Some(quorum()?),
                Some("w") => parameters.w = Some(quorum()?),
                Some("strict") => {
                    parameters.strict = Some(value.parse().map_err(|_| invalid("true or false"))?);
                }
                Some("timeout_ms") => {
                    let ms = value.parse().ok().filter(|ms| (1..=MAX_TIMEOUT_MS).contains(ms));
                    let ms = ms.ok_or_else(|| invalid("1 to 30000"))?;
                    parameters.timeout = Some(Duration::from_millis(ms));
                }
                Some("bucket") => parameters.bucket = Some(value.to_string()),
                Some("context") => parameters.context = Some(value.parse()?),
                // The route explains what is missing.
                Some("add_ids") if value.is_empty() => {}
                Some("add_ids") => {
                    let ids = value.split(',').map(add_ids::parse);
                    parameters.add_ids = Some(ids.collect::<Result<_, _>>()?);
                }
                Some("limit") => {
                    let limit = value.parse().ok().filter(|limit| (1..=MAX_LIMIT).contains(limit));
                    parameters.limit = Some(limit.ok_or_else(|| invalid("1 to 1000"))?);
                }
                Some("cursor") => parameters.cursor = Some(value.to_string()),
                Some(_) | None => {
                    let names = if allowed.is_empty() { "none" } else { &allowed.join(", ") };
                    let why = format!("unknown parameter {name:?}; this route takes {names}");
                    return Err(bad_request(&why));
                }
            }
        }
        Ok(parameters)
    }

    /// Returns the options for a request to `bucket`.
    pub(crate) fn options(&self, bucket: impl Into<String>) -> Options {
        let default = Options::bucket(bucket);
        let timeout = self.timeout.unwrap_or(default.timeout);
        Options { r: self.r, w: self.w, strict: self.strict == Some(true), timeout, ..default }
    }

    /// Returns whether there is a quorum parameter or a context, which atomic registers refuse.
    pub(crate) fn needs_plain_bucket(&self) -> bool {
        self.r.is_some() || self.w.is_some() || self.strict.is_some() || self.context.is_some()
    }

    /// Returns the options for a cart route, whose bucket is a parameter.
    pub(crate) fn cart_options(&self) -> Options {
        self.options(self.bucket.as_deref().unwrap_or("carts"))
    }
}

#[cfg(test)]
mod tests {
    use cartwheel_client::add_id_text;

    use super::*;

    fn parse(query: &str) -> Result<Parameters, Failure> {
        Parameters::parse(
            Some(query),
            &["bucket", "add_ids", "r", "w", "strict", "limit", "timeout_ms"],
        )
    }

    #[test]
    fn parameters_become_options() {
        let options = |query| parse(query).expect(query).cart_options();
        assert_eq!(options(""), Options::bucket("carts"));
        let expected = Options::bucket("lists").with_quorums(Some(1), Some(3)).strict();
        let expected = expected.with_timeout(Duration::from_millis(250));
        assert_eq!(options("w=3&bucket=lists&strict=true&r=1&timeout_ms=250"), expected);
    }

    #[test]
    fn add_ids_are_separated_by_plain_or_encoded_commas() {
        let ids = [1, 2, 3].map(AddId);
        let [first, second, third] = ids.map(add_id_text);
        let parsed = parse(&format!("add_ids={first},{second}%2C{third}")).expect("valid");
        assert_eq!(parsed.add_ids, Some(ids.to_vec()));
    }

    #[test]
    fn unknown_repeated_and_malformed_parameters_are_refused() {
        for query in ["W=3", "context=00", "w=1&w=3", "r=256", "strict", "add_ids=1", "limit=0"] {
            assert!(parse(query).is_err(), "{query}");
        }
    }
}

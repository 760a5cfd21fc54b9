//! Query parameters of the routes. A parameter is applied or refused, never ignored.

use cartwheel_client::{AddId, Context, Options, parse_add_id};
use percent_encoding::percent_decode_str;

use crate::response::{Failure, bad_request};

/// The parsed query of a request.
#[derive(Debug, Default)]
pub(crate) struct Parameters {
    r: Option<u8>,
    w: Option<u8>,
    strict: bool,
    bucket: Option<String>,
    /// The causal context of a register write.
    pub(crate) context: Option<Context>,
    /// The additions that a removal cancels; never an empty list.
    pub(crate) add_ids: Option<Vec<AddId>>,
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
                    parameters.strict = value.parse().map_err(|_| invalid("true or false"))?;
                }
                Some("bucket") => parameters.bucket = Some(value.to_string()),
                Some("context") => parameters.context = Some(value.parse()?),
                Some("add_ids") => {
                    let ids: Option<_> = value.split(',').map(parse_add_id).collect();
                    parameters.add_ids = Some(ids.ok_or_else(|| invalid("comma-separated UUIDs"))?);
                }
                Some(_) | None => {
                    let names = if allowed.is_empty() { "none" } else { &allowed.join(", ") };
                    let why = format!("unknown parameter {name:?}; this route takes {names}");
                    return Err(bad_request(&why));
                }
            }
        }
        if parameters.r.is_some() && parameters.context.is_some() {
            return Err(bad_request("r does not apply: a request with a context reads nothing"));
        }
        Ok(parameters)
    }

    /// Returns the options for a request to `bucket`.
    pub(crate) fn options(&self, bucket: impl Into<String>) -> Options {
        Options { r: self.r, w: self.w, strict: self.strict, ..Options::bucket(bucket) }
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
        Parameters::parse(Some(query), &["bucket", "add_ids", "r", "w", "strict"])
    }

    #[test]
    fn parameters_become_options() {
        let options = |query| parse(query).expect(query).cart_options();
        assert_eq!(options(""), Options::bucket("carts"));
        let expected = Options::bucket("lists").with_quorums(Some(1), Some(3)).strict();
        assert_eq!(options("w=3&bucket=lists&strict=true&r=1"), expected);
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
        for query in ["W=3", "context=00", "w=1&w=3", "w=all", "r=256", "strict", "add_ids="] {
            assert!(parse(query).is_err(), "{query}");
        }
    }
}

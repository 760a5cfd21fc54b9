//! Conditional requests (RFC 9110, section 13). The entity tag of an atomic register is its
//! version. A condition is evaluated or refused, never ignored.

use axum::http::{
    HeaderMap, HeaderName,
    header::{ETAG, IF_MATCH, IF_NONE_MATCH, IF_UNMODIFIED_SINCE},
};
use cartwheel_client::{ErrorCode, Versioned};

use crate::response::{Failure, bad_request};

/// The `If-Match` and `If-None-Match` headers of a request.
#[derive(Debug)]
pub(crate) struct Preconditions {
    if_match: Option<Tags>,
    if_none_match: Option<Tags>,
}

#[derive(Debug, Eq, PartialEq)]
enum Tags {
    /// `*`, which matches a register that has a value.
    Any,
    /// Never empty.
    Listed(Vec<EntityTag>),
}

#[derive(Debug, Eq, PartialEq)]
struct EntityTag {
    is_weak: bool,
    /// The text between the quotes.
    opaque: Vec<u8>,
}

/// Returns the `ETag` header of an atomic register.
pub(crate) fn etag(current: &Versioned) -> [(HeaderName, String); 1] {
    [(ETAG, format!("\"{}\"", current.version))]
}

/// Refuses a conditional request for anything but an atomic register.
pub(crate) fn refuse(headers: &HeaderMap) -> Result<(), Failure> {
    let conditions = [IF_MATCH, IF_NONE_MATCH, IF_UNMODIFIED_SINCE];
    let Some(name) = conditions.iter().find(|name| headers.contains_key(*name)) else {
        return Ok(());
    };
    let why = format!("{name}: only the keys of an atomic bucket take conditions");
    Err(Failure::new(ErrorCode::WrongBucketKind, why))
}

impl Preconditions {
    pub(crate) fn parse(headers: &HeaderMap) -> Result<Self, Failure> {
        if headers.contains_key(IF_UNMODIFIED_SINCE) {
            return Err(bad_request("a register has no modification time; send If-Match"));
        }
        let tags = |name: HeaderName| {
            let lines = Vec::from_iter(headers.get_all(&name).iter().map(|line| line.as_bytes()));
            let why = || format!("invalid {name}: expected * or an ETag with its quotes, as \"3\"");
            let parse = || Tags::parse(&lines.join(&b',')).ok_or_else(|| bad_request(&why()));
            (!lines.is_empty()).then(parse).transpose()
        };
        Ok(Self { if_match: tags(IF_MATCH)?, if_none_match: tags(IF_NONE_MATCH)? })
    }

    /// Refuses a write that does not say what it expects to replace (RFC 6585).
    pub(crate) fn require(&self) -> Result<(), Failure> {
        if self.if_match.is_some() || self.if_none_match == Some(Tags::Any) {
            return Ok(());
        }
        let why = "the bucket is atomic: send If-Match with the ETag of a read, or \
                   If-None-Match: * to create the key";
        Err(Failure::new(ErrorCode::PreconditionRequired, why))
    }

    /// Evaluates `If-Match`, which never matches a weak tag.
    pub(crate) fn passes_if_match(&self, current: &Versioned) -> bool {
        self.if_match.as_ref().is_none_or(|tags| tags.matches(current, |tag| !tag.is_weak))
    }

    /// Evaluates `If-None-Match`.
    pub(crate) fn passes_if_none_match(&self, current: &Versioned) -> bool {
        !self.if_none_match.as_ref().is_some_and(|tags| tags.matches(current, |_| true))
    }
}

impl Tags {
    /// Parses `*` or a list. An empty list is refused: it is more likely an unset variable than a
    /// condition.
    fn parse(mut rest: &[u8]) -> Option<Self> {
        if rest.trim_ascii() == b"*" {
            return Some(Self::Any);
        }
        let mut tags = Vec::new();
        while let Some(start) = rest.iter().position(|byte| !b", \t".contains(byte)) {
            let weak = rest[start..].strip_prefix(b"W/");
            let quoted = weak.unwrap_or(&rest[start..]).strip_prefix(b"\"")?;
            let (opaque, after) = quoted.split_at(quoted.iter().position(|byte| *byte == b'"')?);
            rest = after[1..].trim_ascii_start();
            if opaque.iter().any(|byte| *byte <= b' ') || rest.first().is_some_and(|it| *it != b',')
            {
                return None;
            }
            tags.push(EntityTag { is_weak: weak.is_some(), opaque: opaque.to_vec() });
        }
        (!tags.is_empty()).then_some(Self::Listed(tags))
    }

    fn matches(&self, current: &Versioned, counts: fn(&EntityTag) -> bool) -> bool {
        let version = current.version.to_string();
        match self {
            Self::Any => current.value.is_some(),
            Self::Listed(tags) => {
                tags.iter().any(|tag| counts(tag) && tag.opaque == version.as_bytes())
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use axum::http::HeaderValue;

    use super::*;

    fn parse(name: HeaderName, lines: &[&'static str]) -> Result<Preconditions, Failure> {
        let lines = lines.iter().map(|line| (name.clone(), HeaderValue::from_static(line)));
        Preconditions::parse(&lines.collect())
    }

    #[test]
    fn if_match_compares_strongly_and_if_none_match_weakly() {
        let third = Versioned { value: Some(Vec::new()), version: 3 };
        for (lines, is_strong_match, is_weak_match) in [
            (&[r#""3""#][..], true, true),
            (&["*"], true, true),
            (&[r#"W/"3""#], false, true),
            (&[r#", "a,b" ,, "3""#], true, true),
            (&[r#""2""#, r#""3""#], true, true),
            (&[r#""03", "2,3", """#], false, false),
        ] {
            let if_match = parse(IF_MATCH, lines).expect("valid");
            assert_eq!(if_match.passes_if_match(&third), is_strong_match, "{lines:?}");
            let if_none_match = parse(IF_NONE_MATCH, lines).expect("valid");
            assert_eq!(if_none_match.passes_if_none_match(&third), !is_weak_match, "{lines:?}");
        }
    }

    #[test]
    fn deleted_register_matches_its_version_but_no_asterisk() {
        let deleted = Versioned { value: None, version: 2 };
        assert!(parse(IF_MATCH, &[r#""2""#]).expect("valid").passes_if_match(&deleted));
        assert!(!parse(IF_MATCH, &["*"]).expect("valid").passes_if_match(&deleted));
        assert!(parse(IF_NONE_MATCH, &["*"]).expect("valid").passes_if_none_match(&deleted));
    }

    #[test]
    fn malformed_condition_is_refused() {
        for line in ["", ",", "3", r#""3"#, r#""3" "4""#, r#"*, "3""#, r#"w/"3""#, r#""3 4""#] {
            assert!(parse(IF_NONE_MATCH, &[line]).is_err(), "{line}");
        }
        assert!(parse(IF_UNMODIFIED_SINCE, &["Sat, 29 Oct 1994 19:43:31 GMT"]).is_err());
    }

    #[test]
    fn write_must_say_what_it_replaces() {
        let is_accepted = |name, lines| parse(name, lines).expect("valid").require().is_ok();
        assert!(is_accepted(IF_MATCH, &[r#""3""#]) && is_accepted(IF_NONE_MATCH, &["*"]));
        assert!(!is_accepted(IF_MATCH, &[]) && !is_accepted(IF_NONE_MATCH, &[r#""3""#]));
    }
}

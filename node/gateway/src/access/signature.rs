//! Verification of AWS Signature Version 4.
//!
//! The steps and their names follow AWS's guide "Create a signed AWS API request". Unsigned headers
//! can be tampered with, so the signature must cover the host, the date and the operation name.

use std::time::Duration;

use axum::http::{HeaderMap, Method, Uri};
use ring::{digest, hmac};
use time::{Date, Month};

/// The only algorithm.
const ALGORITHM: &str = "AWS4-HMAC-SHA256";
/// How far a request's date may be from the time here: a later replay is refused.
const MAX_CLOCK_SKEW: Duration = Duration::from_secs(15 * 60);
/// Headers that a signature must cover where a request has them.
const REQUIRED_HEADERS: [&str; 3] = ["host", "x-amz-date", "x-amz-target"];

/// The signature of a request, as its `Authorization` header has it.
#[derive(Debug, Eq, PartialEq)]
pub(super) struct Signature<'a> {
    /// The access key's id.
    pub(super) id: &'a str,
    /// Date, region, service and the word `aws4_request`.
    scope: &'a str,
    headers: &'a str,
    signature: Vec<u8>,
}

/// What of a request is signed.
pub(super) struct Signed<'a> {
    pub(super) method: &'a Method,
    pub(super) uri: &'a Uri,
    pub(super) headers: &'a HeaderMap,
    pub(super) body: &'a [u8],
}

impl<'a> Signature<'a> {
    /// Reads the header; `None` if it is no signature of this version.
    pub(super) fn read(authorization: &'a str) -> Option<Self> {
        let fields = authorization.strip_prefix(ALGORITHM)?;
        let field = |name: &str| {
            let mut fields = fields.split(',').filter_map(|field| field.trim().split_once('='));
            fields.find(|(found, _)| *found == name).map(|(_, value)| value)
        };
        let (id, scope) = field("Credential")?.split_once('/')?;
        let signature = from_hex(field("Signature")?)?;
        Some(Self { id, scope, headers: field("SignedHeaders")?, signature })
    }

    /// Checks the request's date, which `now_s` is compared with, and that this secret signed it.
    ///
    /// # Errors
    /// What is wrong.
    pub(super) fn check(
        &self,
        secret: &str,
        request: &Signed<'_>,
        now_s: u64,
    ) -> Result<(), String> {
        let text = |name: &str| request.headers.get(name).and_then(|value| value.to_str().ok());
        let names: Vec<&str> = self.headers.split(';').collect();
        // A long header that is named again and again would be hashed as often.
        if !names.is_sorted_by(|a, b| a < b) || self.headers.contains(char::is_uppercase) {
            return Err("SignedHeaders: allowed are distinct names in lower case, sorted".into());
        }
        let open =
            REQUIRED_HEADERS.iter().find(|name| text(name).is_some() && !names.contains(name));
        if let Some(name) = open {
            return Err(format!("{name} is not among the signed headers"));
        }
        let date = text("x-amz-date").ok_or("there is no X-Amz-Date")?;
        let sent_s = seconds(date).ok_or("X-Amz-Date is no date such as 20260131T235959Z")?;
        if sent_s.abs_diff(now_s) > MAX_CLOCK_SKEW.as_secs() {
            return Err(format!("Signature expired: {date} is more than 15 minutes from now"));
        }
        let mut scope = self.scope.split('/');
        let (Some(day), Some(region), Some(service), Some("aws4_request"), None) =
            (scope.next(), scope.next(), scope.next(), scope.next(), scope.next())
        else {
            return Err("the credential's scope is no DATE/REGION/SERVICE/aws4_request".to_owned());
        };
        if !date.starts_with(day) {
            return Err("the credential is of another day".to_owned());
        }
        let key = [day, region, service, "aws4_request"]
            .iter()
            .fold(format!("AWS4{secret}").into_bytes(), |key, part| sign(&key, part));
        let key = hmac::Key::new(hmac::HMAC_SHA256, &key);
        let is_sound = request.paths().iter().any(|path| {
            let canonical = hash(request.canonical(path, &names).as_bytes());
            let text = format!("{ALGORITHM}\n{date}\n{}\n{canonical}", self.scope);
            hmac::verify(&key, text.as_bytes(), &self.signature).is_ok()
        });
        let why = "The request signature we calculated does not match the signature you provided";
        if is_sound { Ok(()) } else { Err(why.to_owned()) }
    }
}

impl Signed<'_> {
    fn canonical(&self, path: &str, names: &[&str]) -> String {
        let pairs = self.uri.query().unwrap_or_default().split('&').filter(|pair| !pair.is_empty());
        let mut pairs: Vec<_> =
            pairs.map(|pair| pair.split_once('=').unwrap_or((pair, ""))).collect();
        pairs.sort_unstable();
        let query: Vec<_> = pairs.iter().map(|(name, value)| format!("{name}={value}")).collect();
        let header = |name: &&str| {
            let values = self.headers.get_all(*name).iter().filter_map(|value| value.to_str().ok());
            let values: Vec<String> = values
                .map(|value| value.split_ascii_whitespace().collect::<Vec<_>>().join(" "))
                .collect();
            format!("{name}:{}\n", values.join(","))
        };
        let headers: String = names.iter().map(header).collect();
        let method = self.method;
        let query = query.join("&");
        format!("{method}\n{path}\n{query}\n{headers}\n{}\n{}", names.join(";"), hash(self.body))
    }

    /// The path as it was sent, and as most services have it: with what is encoded encoded again.
    fn paths(&self) -> Vec<String> {
        let sent = self.uri.path();
        let mut paths = vec![sent.to_owned()];
        if sent.contains('%') {
            paths.push(sent.replace('%', "%25"));
        }
        paths
    }
}

fn sign(key: &[u8], text: &str) -> Vec<u8> {
    let key = hmac::Key::new(hmac::HMAC_SHA256, key);
    hmac::sign(&key, text.as_bytes()).as_ref().to_vec()
}

fn hash(bytes: &[u8]) -> String {
    let hash = digest::digest(&digest::SHA256, bytes);
    hash.as_ref().iter().map(|byte| format!("{byte:02x}")).collect()
}

fn from_hex(text: &str) -> Option<Vec<u8>> {
    let digits = text.as_bytes().chunks(2);
    digits.map(|pair| u8::from_str_radix(str::from_utf8(pair).ok()?, 16).ok()).collect()
}

/// The seconds since 1970 of a date such as `20260131T235959Z`.
fn seconds(date: &str) -> Option<u64> {
    let (day, time) = date.strip_suffix('Z')?.split_once('T')?;
    let [year, month, day] = fields(day, 8)?;
    let [hour, minute, second] = fields(time, 6)?;
    let month = Month::try_from(month as u8).ok()?;
    let day = Date::from_calendar_date(year.into(), month, day as u8).ok()?;
    let date = day.with_hms(hour as u8, minute as u8, second as u8).ok()?;
    date.assume_utc().unix_timestamp().try_into().ok()
}

/// Splits a number of exactly `digits` digits into three fields; the last two have two digits each.
fn fields(text: &str, digits: usize) -> Option<[u16; 3]> {
    let is_valid = text.len() == digits && text.bytes().all(|byte| byte.is_ascii_digit());
    let number: u32 = text.parse().ok().filter(|_| is_valid)?;
    Some([number / 10_000, number / 100 % 100, number % 100].map(|field| field as u16))
}

#[cfg(test)]
mod tests {
    use axum::http::HeaderValue;

    use super::*;

    /// The key and the moment of AWS's own examples.
    const SECRET: &str = "wJalrXUtnFEMI/K7MDENG+bPxRfiCYEXAMPLEKEY";
    const MOMENT: &str = "20150830T123600Z";

    fn headers() -> HeaderMap {
        let mut headers = HeaderMap::new();
        headers.insert("host", HeaderValue::from_static("example.amazonaws.com"));
        headers.insert("x-amz-date", HeaderValue::from_static(MOMENT));
        headers
    }

    /// `get-vanilla-query-order-key-case` of AWS's Signature Version 4 test suite.
    const AUTHORIZATION: &str = "AWS4-HMAC-SHA256 Credential=AKIDEXAMPLE/20150830/us-east-1/service\
        /aws4_request, SignedHeaders=host;x-amz-date, Signature=\
        b97d918cfa904a5beff61c982a1b6f458b799221646efd99d3219ec94cdf2500";

    fn check(uri: &str, secret: &str, body: &[u8], late_s: u64) -> Result<(), String> {
        let signature = Signature::read(AUTHORIZATION).expect("it is one");
        assert_eq!(signature.id, "AKIDEXAMPLE");
        let headers = headers();
        let uri = uri.parse().expect("an URI");
        let request = Signed { method: &Method::GET, uri: &uri, headers: &headers, body };
        signature.check(secret, &request, seconds(MOMENT).expect("a date") + late_s)
    }

    #[test]
    fn a_signature_of_aws_is_accepted_and_no_other() {
        let sound = "/?Param2=value2&Param1=value1";
        assert_eq!(check(sound, SECRET, b"", 0), Ok(()));
        assert_eq!(check(sound, SECRET, b"", 899), Ok(()));
        assert!(check(sound, SECRET, b"", 901).is_err_and(|why| why.contains("expired")));
        assert!(check(sound, "another", b"", 0).is_err());
        assert!(check(sound, SECRET, b"more", 0).is_err());
        assert!(check("/?Param2=value2&Param1=value3", SECRET, b"", 0).is_err());
        assert!(check("/else?Param2=value2&Param1=value1", SECRET, b"", 0).is_err());
    }

    #[test]
    fn only_valid_dates_are_parsed() {
        assert_eq!(seconds(MOMENT), Some(1_440_938_160));
        let invalid =
            ["20150230T123600Z", "20150830T243600Z", "+0150830T123600Z", "20150830T1236Z", ""];
        for date in invalid {
            assert_eq!(seconds(date), None, "{date}");
        }
    }

    #[test]
    fn a_header_is_signed_once() {
        for names in ["host;host;", "Host;host;", "host;x-amz-date;host;"] {
            let authorization = AUTHORIZATION.replace("host;", names);
            let signature = Signature::read(&authorization).expect("it is one");
            let headers = headers();
            let uri = Uri::from_static("/");
            let request = Signed { method: &Method::GET, uri: &uri, headers: &headers, body: b"" };
            let refused = signature.check(SECRET, &request, seconds(MOMENT).expect("a date"));
            assert!(refused.is_err_and(|why| why.starts_with("SignedHeaders")), "{names}");
        }
    }

    #[test]
    fn operation_header_must_be_signed() {
        let signature = Signature::read(AUTHORIZATION).expect("it is one");
        let mut headers = headers();
        let uri = Uri::from_static("/?Param2=value2&Param1=value1");
        headers.insert("x-amz-target", HeaderValue::from_static("DynamoDB_20120810.DeleteTable"));
        let request = Signed { method: &Method::GET, uri: &uri, headers: &headers, body: b"" };
        let refused = signature.check(SECRET, &request, seconds(MOMENT).expect("a date"));
        assert!(refused.is_err_and(|why| why.contains("x-amz-target")));
    }
}

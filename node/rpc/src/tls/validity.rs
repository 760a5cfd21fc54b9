//! Validity periods of X.509 certificates, which rustls checks but does not expose.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use humantime::format_rfc3339_seconds;
use yasna::{ASN1Result, BERReader, BERReaderSeq, Tag, tags::TAG_UTCTIME};

/// The longest time before its expiry at which a certificate is due for renewal.
const MAX_NOTICE: Duration = Duration::from_hours(30 * 24);
/// The time by which the clock of a peer or a client may be behind.
const CLOCK_MARGIN: Duration = Duration::from_mins(5);

/// The period in which a certificate is valid.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct Validity {
    pub(super) not_before: SystemTime,
    pub(super) not_after: SystemTime,
}

impl Validity {
    /// Reads the period from a certificate in DER (RFC 5280, section 4.1).
    pub(super) fn parse(certificate: &[u8]) -> ASN1Result<Self> {
        yasna::parse_der(certificate, |reader| {
            reader.read_sequence(|fields| {
                let validity = fields.next().read_sequence(Self::read_from_body)?;
                skip_rest(fields).map(|()| validity)
            })
        })
    }

    fn read_from_body(fields: &mut BERReaderSeq<'_, '_>) -> ASN1Result<Self> {
        fields.read_optional(|field| {
            field.read_tagged(Tag::context(0), |version| version.read_u8())
        })?;
        for _field in ["serialNumber", "signature", "issuer"] {
            fields.next().read_der()?;
        }
        let validity = fields.next().read_sequence(|times| {
            Ok(Self { not_before: read_time(times.next())?, not_after: read_time(times.next())? })
        })?;
        skip_rest(fields).map(|()| validity)
    }

    /// Returns the period in which both certificates are valid.
    pub(super) fn intersect(self, other: Self) -> Self {
        Self {
            not_before: self.not_before.max(other.not_before),
            not_after: self.not_after.min(other.not_after),
        }
    }

    /// Returns when to replace this certificate by `new`: after [`CLOCK_MARGIN`], or in the middle
    /// of a short overlap, because other clocks may also be ahead.
    pub(super) fn handover(self, new: Self) -> SystemTime {
        let end = self.not_after.min(new.not_after);
        let overlap = end.duration_since(new.not_before).unwrap_or_default();
        new.not_before + CLOCK_MARGIN.min(overlap / 2)
    }

    /// Returns whether `new` replaces this certificate at `now`.
    pub(super) fn yields_to(self, new: Self, now: SystemTime) -> bool {
        self.error(now).is_some() || (self.handover(new)..=new.not_after).contains(&now)
    }

    /// Returns why the certificate is invalid at `now`, such as "expired at …", or `None`.
    pub(super) fn error(self, now: SystemTime) -> Option<String> {
        if now > self.not_after {
            Some(format!("expired at {}", format_rfc3339_seconds(self.not_after)))
        } else if now < self.not_before {
            Some(format!("is not valid before {}", format_rfc3339_seconds(self.not_before)))
        } else {
            None
        }
    }

    /// Like [`Self::error`], but also reports a certificate in the last quarter of its lifetime,
    /// or in its last 30 days if that is shorter. Tools such as cert-manager renew when a third is
    /// left, so they cause no warning.
    pub(super) fn warning(self, now: SystemTime) -> Option<String> {
        let lifetime = self.not_after.duration_since(self.not_before).unwrap_or_default();
        let is_due = now + MAX_NOTICE.min(lifetime / 4) >= self.not_after;
        let expires = || format!("expires at {}", format_rfc3339_seconds(self.not_after));
        self.error(now).or_else(|| is_due.then(expires))
    }
}

/// Reads a time in either of X.509's encodings. A time before 1970 becomes 1970.
fn read_time(reader: BERReader<'_, '_>) -> ASN1Result<SystemTime> {
    let time = if reader.lookahead_tag()? == TAG_UTCTIME {
        *reader.read_utctime()?.datetime()
    } else {
        *reader.read_generalized_time()?.datetime()
    };
    Ok(UNIX_EPOCH.max(time.into()))
}

pub(super) fn skip_rest(fields: &mut BERReaderSeq<'_, '_>) -> ASN1Result<()> {
    while fields.read_optional(|field| field.read_der())?.is_some() {}
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn day(number: u64) -> SystemTime {
        UNIX_EPOCH + Duration::from_secs(number * 24 * 60 * 60)
    }

    #[test]
    fn warning_starts_in_the_last_quarter_or_the_last_30_days() {
        let second = Duration::from_secs(1);
        for (last_day, first_warning) in [(8, 6), (365, 335)] {
            let validity = Validity { not_before: day(0), not_after: day(last_day) };
            assert_eq!(validity.warning(day(first_warning) - second), None);
            let warning = validity.warning(day(first_warning)).expect("a warning");
            assert!(warning.starts_with("expires at 197"), "{warning}");
        }
    }

    #[test]
    fn certificate_is_kept_until_it_expires_or_its_successor_is_valid_on_slower_clocks() {
        let minute = |number| day(0) + Duration::from_mins(number);
        let old = Validity { not_before: minute(0), not_after: minute(60) };
        for (begins, ends, switch) in [(10, 99, 15), (56, 99, 58), (70, 99, 61), (0, 9, 61)] {
            let new = Validity { not_before: minute(begins), not_after: minute(ends) };
            assert_eq!((10..).find(|now| old.yields_to(new, minute(*now))), Some(switch));
        }
    }

    #[test]
    fn certificate_is_invalid_outside_its_period() {
        let validity = Validity { not_before: day(1), not_after: day(2) };
        let error = |now| validity.error(now).unwrap_or_default();
        assert_eq!(error(day(0)), "is not valid before 1970-01-02T00:00:00Z");
        assert_eq!(error(day(1)), "");
        assert_eq!(error(day(2)), "");
        assert_eq!(error(day(3)), "expired at 1970-01-03T00:00:00Z");
    }
}

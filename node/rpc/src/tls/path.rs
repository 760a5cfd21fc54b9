//! Certification paths. `tls.crt` may contain certificates that no verifier needs, such as an
//! expired cross-signature, so only those on a path to a CA in `ca.crt` count.

use std::{
    cell::RefCell,
    collections::BTreeSet,
    time::{SystemTime, UNIX_EPOCH},
};

use tokio_rustls::rustls::pki_types::{TrustAnchor, UnixTime};
use webpki::{EndEntityCert, KeyUsage, VerifiedPath};

use super::{crypto, files::Certificates, validity::Validity};

/// A path from the holder's certificate to a CA.
#[derive(Debug)]
pub(super) struct CertificationPath {
    /// The index in `tls.crt` and the period of each certificate.
    certificates: Vec<(usize, Validity)>,
    /// The period in which all of them are valid.
    pub(super) validity: Validity,
    /// The index of the CA in `ca.crt`.
    pub(super) ca: usize,
}

impl CertificationPath {
    /// Returns every path that is valid for `usage` at some time, of which there is at least one.
    pub(super) fn all(
        chain: &Certificates,
        cas: &[TrustAnchor<'_>],
        usage: KeyUsage,
    ) -> Result<Vec<Self>, webpki::Error> {
        let Certificates { ders, periods } = chain;
        let paths = RefCell::new(Vec::new());
        let record = |path: &VerifiedPath<'_>| {
            let on_path: Vec<_> = path.intermediate_certificates().map(|on| on.der()).collect();
            let mut certificates: Vec<_> = periods.iter().copied().enumerate().collect();
            certificates.retain(|(index, _)| *index == 0 || on_path.contains(&ders[*index]));
            let validity = certificates.iter().fold(periods[0], |all, (_, of)| all.intersect(*of));
            let ca = cas.element_offset(path.anchor()).expect("the path ends at one of the CAs");
            paths.borrow_mut().push(Self { certificates, validity, ca });
            // A refusal makes the search go on.
            Err(webpki::Error::UnknownIssuer)
        };

        let own = EndEntityCert::try_from(&ders[0])?;
        let algorithms = crypto().signature_verification_algorithms.all;
        let mut error = None;
        // A path is valid when the last of its certificates begins, if ever.
        let starts = periods.iter().map(|period| period.not_before.max(periods[0].not_before));
        for start in starts.filter(|start| *start <= periods[0].not_after).collect::<BTreeSet<_>>()
        {
            let at =
                UnixTime::since_unix_epoch(start.duration_since(UNIX_EPOCH).unwrap_or_default());
            error = own
                .verify_for_usage(algorithms, cas, &ders[1..], at, usage, None, Some(&record))
                .err();
        }

        let paths = paths.into_inner();
        if paths.is_empty() {
            return Err(error.unwrap_or(webpki::Error::InvalidCertValidity));
        }
        Ok(paths)
    }

    /// Names the certificate that has not begun at `now`, or else the one that expires first.
    pub(super) fn limiting_certificate(&self, now: SystemTime) -> String {
        let Validity { not_before, not_after } = self.validity;
        let limiting = self.certificates.iter().find(|(_, period)| {
            if now < not_before {
                period.not_before == not_before
            } else {
                period.not_after == not_after
            }
        });
        match limiting {
            Some((0, _)) | None => "the certificate".to_owned(),
            Some((index, _)) => format!("the intermediate certificate at position {}", index + 1),
        }
    }

    /// Returns why the path is invalid at `now`, such as "the certificate expired at …", or `None`.
    pub(super) fn error(&self, now: SystemTime) -> Option<String> {
        let why = self.validity.error(now)?;
        Some(format!("{} {why}", self.limiting_certificate(now)))
    }
}

//! The subject alternative names of X.509 certificates. webpki lists only the DNS names.

use std::{net::IpAddr, path::Path};

use yasna::{ASN1Result, BERReader, Tag, TagClass::ContextSpecific, models::TaggedDerValue};

use super::{
    TlsError,
    files::{CHAIN, certificates, read_pem},
    validity::skip_rest,
};

// See RFC 5280, sections 4.1 and 4.2.1.6.
const EXTENSIONS: Tag = Tag { tag_class: ContextSpecific, tag_number: 3 };
const SUBJECT_ALT_NAME: [u64; 4] = [2, 5, 29, 17];
const DNS_NAME: Tag = Tag { tag_class: ContextSpecific, tag_number: 2 };
const IP_ADDRESS: Tag = Tag { tag_class: ContextSpecific, tag_number: 7 };

/// Returns the DNS names and IP addresses of the certificate in `dir`, without verifying it.
///
/// # Errors
/// Returns [`TlsError`] if `tls.crt` is missing or invalid.
pub fn read_names(dir: &Path) -> Result<Vec<String>, TlsError> {
    let invalid = |why: String| TlsError::new(dir, CHAIN, why);
    let pem = read_pem(&dir.join(CHAIN)).map_err(|why| invalid(why.to_string()))?;
    let chain = certificates(&pem).map_err(invalid)?;
    parse(&chain.ders[0]).map_err(|why| invalid(why.to_string()))
}

fn parse(certificate: &[u8]) -> ASN1Result<Vec<String>> {
    let fields = yasna::parse_der(certificate, |reader| {
        reader.read_sequence(|parts| {
            let fields = parts.next().collect_sequence_of(|field| field.read_tagged_der())?;
            skip_rest(parts).map(|()| fields)
        })
    })?;
    let Some(extensions) = fields.iter().find(|field| field.tag() == EXTENSIONS) else {
        return Ok(Vec::new());
    };
    let names = yasna::parse_der(extensions.value(), |list| list.collect_sequence_of(names_in))?;
    Ok(names.iter().flatten().filter_map(text).collect())
}

fn names_in(extension: BERReader<'_, '_>) -> ASN1Result<Vec<TaggedDerValue>> {
    extension.read_sequence(|fields| {
        let id = fields.next().read_oid()?;
        let _is_critical = fields.read_optional(|field| field.read_bool())?;
        let value = fields.next().read_bytes()?;
        if *id.components() != SUBJECT_ALT_NAME {
            return Ok(Vec::new());
        }
        yasna::parse_der(&value, |names| names.collect_sequence_of(|name| name.read_tagged_der()))
    })
}

fn text(name: &TaggedDerValue) -> Option<String> {
    let bytes = name.value();
    match name.tag() {
        DNS_NAME => Some(String::from_utf8_lossy(bytes).into_owned()),
        IP_ADDRESS => {
            let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
            let address = v4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from));
            Some(address.ok()?.to_string())
        }
        _ => None,
    }
}

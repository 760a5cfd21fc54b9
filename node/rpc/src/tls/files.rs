//! The PEM files of a certificate directory.

use std::{
    fmt,
    fs::File,
    io::{self, Read},
    path::{Path, PathBuf},
};

use tokio_rustls::rustls::pki_types::{
    CertificateDer, PrivateKeyDer,
    pem::{self, PemObject},
};

use super::{TlsError, validity::Validity};

pub(super) const CHAIN: &str = "tls.crt";
pub(super) const KEY: &str = "tls.key";
pub(super) const CAS: &str = "ca.crt";

/// The maximum size of a file. A bundle of all public CAs has less than a tenth of it.
const MAX_BYTES: u64 = 4 << 20;

/// The contents of a certificate directory.
#[derive(Clone, Eq, PartialEq)]
pub(super) struct Files {
    pub(super) dir: PathBuf,
    chain: String,
    key: String,
    cas: String,
}

/// The certificates of one file, at least one, and their periods in the same order.
pub(super) struct Certificates {
    pub(super) ders: Vec<CertificateDer<'static>>,
    pub(super) periods: Vec<Validity>,
}

impl Files {
    pub(super) fn read(dir: &Path) -> Result<Self, TlsError> {
        let read = |file| read_pem(&dir.join(file)).map_err(|why| TlsError::new(dir, file, why));
        Ok(Self { dir: dir.to_owned(), chain: read(CHAIN)?, key: read(KEY)?, cas: read(CAS)? })
    }

    /// Returns this certificate and key with the CAs of `other`.
    pub(super) fn with_cas_of(&self, other: &Self) -> Self {
        Self { cas: other.cas.clone(), ..self.clone() }
    }

    pub(super) fn chain(&self) -> Result<Certificates, TlsError> {
        certificates(&self.chain).map_err(|why| self.error(CHAIN, why))
    }

    pub(super) fn key(&self) -> Result<PrivateKeyDer<'static>, TlsError> {
        // The parser's errors may quote the key, and `status` shows this one.
        let why = "it contains no complete, unencrypted private key in PEM format";
        PrivateKeyDer::from_pem_slice(self.key.as_bytes()).map_err(|_| self.error(KEY, why))
    }

    pub(super) fn cas(&self) -> Result<Certificates, TlsError> {
        certificates(&self.cas).map_err(|why| self.error(CAS, why))
    }

    pub(super) fn error(&self, file: &str, why: impl ToString) -> TlsError {
        TlsError::new(&self.dir, file, why)
    }
}

/// Omits the private key.
impl fmt::Debug for Files {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Files").field("dir", &self.dir).finish_non_exhaustive()
    }
}

/// Reads a PEM file without its `#` comments. Each section then begins on a line of its own, even
/// after `cat` of files without a final line end; parsers would silently skip it otherwise.
///
/// # Errors
/// Fails if the file is unreadable or too large.
pub fn read_pem(path: &Path) -> io::Result<String> {
    let mut bytes = Vec::new();
    if File::open(path)?.take(MAX_BYTES + 1).read_to_end(&mut bytes)? as u64 > MAX_BYTES {
        return Err(io::Error::other(format!("a PEM file has at most {MAX_BYTES} bytes")));
    }

    // The sections are ASCII, and the text between them may have any encoding.
    let (text, ..) = encoding_rs::UTF_8.decode(&bytes);
    let lines = text.split(['\r', '\n']).filter(|line| !line.trim_start().starts_with('#'));
    let text = lines.collect::<Vec<_>>().join("\n").replace("-----BEGIN ", "\n-----BEGIN ");
    let lines = text.lines().map(str::trim).filter(|line| !line.is_empty());
    Ok(lines.flat_map(|line| [line, "\n"]).collect())
}

pub(super) fn certificates(text: &str) -> Result<Certificates, String> {
    let mut found = Certificates { ders: Vec::new(), periods: Vec::new() };
    for (number, der) in (1..).zip(CertificateDer::pem_slice_iter(text.as_bytes())) {
        let invalid = |why: &dyn fmt::Display| format!("certificate {number} is invalid: {why}");
        let der = match der {
            Ok(der) => der,
            Err(pem::Error::MissingSectionEnd { .. }) => {
                return Err(invalid(&"it has no END line"));
            }
            Err(error) => return Err(invalid(&error)),
        };
        found.periods.push(Validity::parse(&der).map_err(|error| invalid(&error))?);
        found.ders.push(der);
    }
    if found.ders.is_empty() {
        return Err("it contains no certificate in PEM format".to_owned());
    }
    Ok(found)
}

//! `cartwheel cert`: a minimal certificate authority, for operators who do not have one.

use std::{
    fs,
    io::Write,
    os::unix::fs::{DirBuilderExt, OpenOptionsExt},
    path::{Path, PathBuf},
};

use cartwheel_args::{duration_in, format_duration};
use cartwheel_client::{Role, Tls, read_names, read_pem};
use clap::ValueEnum;
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, PublicKeyData,
};
use time::{Duration, OffsetDateTime};
use tokio_rustls::rustls::pki_types::{CertificateDer, pem::PemObject};

use crate::{
    exit::{Exit, Failure},
    output,
};

/// Arguments of `cartwheel cert`.
#[derive(clap::Args)]
#[command(after_help = "Examples:
  cartwheel cert node n1 --host n1.shop.example --host 10.0.0.1
  cartwheel serve --tls certs/n1 --data n1 --name n1 --listen 0.0.0.0:7400 --http 0.0.0.0:7480 …
  cartwheel cert admin ann
  cartwheel status --node n1.shop.example:7400 --tls certs/ann

The first call creates a certificate authority (ca.crt and ca.key), valid for ten years. Keep
ca.key off the nodes: anyone who has it can issue certificates. To renew a certificate, repeat its
command, which needs ca.key; nodes reload the files without a restart. An existing authority is
never replaced: to create another one, use a new --dir.")]
pub(crate) struct Args {
    /// Role: node (full access), admin (membership, buckets, backups) or client (reads and writes)
    #[arg(hide_possible_values = true)]
    role: Holder,
    /// Name of the certificate, and of the subdirectory for its files
    name: String,
    /// DNS name or IP address at which browsers and SDKs reach the node; may be repeated
    /// (default: those of the certificate that is renewed)
    #[arg(long, value_name = "HOST")]
    host: Vec<String>,
    /// Directory for the certificate authority and all certificates
    #[arg(long, default_value = "certs")]
    dir: PathBuf,
    /// Time until the certificate expires
    #[arg(long, default_value = "365d", value_name = "DURATION",
        value_parser = duration_in("1s", "3650d"))]
    valid_for: std::time::Duration,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Holder {
    /// A node: everything
    Node,
    /// An operator: members, buckets, backups
    Admin,
    /// An application: reads and writes keys
    Client,
}

impl Holder {
    fn role(self) -> Role {
        match self {
            Self::Node => Role::Node,
            Self::Admin => Role::Admin,
            Self::Client => Role::Client,
        }
    }
}

/// Issues a certificate, and creates the CA if the directory has never had one.
pub(crate) fn run(args: &Args) -> Result<Exit, Failure> {
    let Args { role, name, host, dir, valid_for } = args;
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    if name.is_empty() || name.starts_with('.') || !name.chars().all(is_plain) {
        let allowed = "expected letters, digits, -, _ and ., not starting with a dot";
        return Err(Failure::arguments(format!("invalid name '{name}': {allowed}")));
    }

    let holder_dir = dir.join(name);
    let is_renewal = holder_dir.join("tls.crt").exists();
    let host = if is_renewal && host.is_empty() { &previous_hosts(&holder_dir)? } else { host };
    let is_too_wide = |host: &&String| host.strip_prefix("*.").is_some_and(|up| !up.contains('.'));
    if let Some(host) = host.iter().find(is_too_wide) {
        return Err(Failure::arguments(format!(
            "invalid --host '{host}': curl and Python reject a wildcard that is not followed by \
             at least two labels, as in '*.shop.example'"
        )));
    }

    for host in host {
        if let Some(other) = foreign_role(host, role.role()) {
            return Err(Failure::arguments(format!(
                "invalid --host '{host}': it matches {}, the name of another role",
                other.name()
            )));
        }
    }

    // The role travels as one of the certificate's names.
    let mut names = vec![role.role().name().to_owned()];
    names.extend(LOOPBACK_HOSTS.map(str::to_owned));
    names.extend(host.iter().cloned());
    let params = CertificateParams::new(names);
    let mut params = params
        .map_err(|error| Failure::arguments(format!("--host {}: {error}", host.join(", "))))?;
    describe(&mut params, name, Duration::seconds(valid_for.as_secs() as i64));
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages =
        vec![ExtendedKeyUsagePurpose::ClientAuth, ExtendedKeyUsagePurpose::ServerAuth];
    // OpenSSL's strict mode, the default since Python 3.13, requires this extension.
    params.use_authority_key_identifier_extension = true;

    create_dir(dir)?;
    let ca_key = if has_ca(dir)? { read_ca_key(dir)? } else { create_ca(dir)? };
    let issuer = Issuer::new(ca_params(&ca_key), ca_key);
    let key = KeyPair::generate().map_err(Failure::crashed)?;
    let certificate = params.signed_by(&key, &issuer).map_err(Failure::crashed)?;

    create_dir(&holder_dir)?;
    // A node that finds a mix of old and new files keeps the old ones and retries.
    write(&holder_dir.join("tls.key"), &key.serialize_pem(), 0o600)?;
    write(&holder_dir.join("tls.crt"), &certificate.pem(), 0o644)?;
    let root = read_pem(&dir.join(CA_CERTIFICATE)).map_err(Failure::crashed)?;
    write(&holder_dir.join(CA_CERTIFICATE), &root, 0o644)?;

    // Reading the files back shows that a node can load them.
    let expiry = Tls::read_as(&holder_dir, role.role()).map_err(Failure::crashed)?.expiry();
    if expiry.ca < expiry.certificate {
        output::warning("the CA expires before this certificate does; rotate the CA");
    }

    let valid_for = format_duration(*valid_for);
    let outcome =
        if is_renewal { "replaced the key and certificate" } else { "created a certificate" };
    output::line(format!("{outcome} in {}, valid for {valid_for}", holder_dir.display()));
    Ok(Exit::Done)
}

const CA_CERTIFICATE: &str = "ca.crt";
const CA_KEY: &str = "ca.key";
/// The hosts that every certificate has.
const LOOPBACK_HOSTS: [&str; 2] = ["localhost", "127.0.0.1"];

/// Returns the names that `--host` gave to the certificate in `dir`. A role is never inherited.
fn previous_hosts(dir: &Path) -> Result<Vec<String>, Failure> {
    let mut names = read_names(dir).map_err(|error| {
        Failure::arguments(format!("{error}; its hosts are unknown, so name them with --host"))
    })?;
    let implied = [&Role::ALL.map(Role::name)[..], &LOOPBACK_HOSTS].concat();
    names.retain(|name| !implied.contains(&name.as_str()));
    Ok(names)
}

/// Returns a role besides `own` that `host` names, or a higher one that it covers as a wildcard.
fn foreign_role(host: &str, own: Role) -> Option<Role> {
    let host = host.trim_end_matches('.').to_ascii_lowercase();
    let covered_domain = host.strip_prefix("*.");
    Role::ALL.into_iter().find(|role| {
        let domain = role.name().split_once('.').map(|(_, domain)| domain);
        (*role != own && role.name() == host) || (*role > own && domain == covered_domain)
    })
}

/// Returns whether `dir` has any trace of a CA: its key, its certificate, or a holder's copy of it.
fn has_ca(dir: &Path) -> Result<bool, Failure> {
    let failed = |error| Failure::arguments(format!("{}: {error}", dir.display()));
    for entry in fs::read_dir(dir).map_err(failed)? {
        let path = entry.map_err(failed)?.path();
        let is_ca_file = path.ends_with(CA_KEY) || path.ends_with(CA_CERTIFICATE);
        if is_ca_file || path.join(CA_CERTIFICATE).exists() {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Reads the key of the existing CA, and checks that `ca.crt` has a certificate for it.
fn read_ca_key(dir: &Path) -> Result<KeyPair, Failure> {
    let refused = |file: &str, why: &dyn std::fmt::Display| {
        Failure::arguments(format!(
            "{}: {why}; this directory already has a CA, so restore its {CA_KEY} and \
             {CA_CERTIFICATE}, or create another CA in a new --dir",
            dir.join(file).display()
        ))
    };
    let read = |file| read_pem(&dir.join(file)).map_err(|error| refused(file, &error));
    let key = KeyPair::from_pem(&read(CA_KEY)?).map_err(|error| refused(CA_KEY, &error))?;
    let bundle = CertificateDer::pem_slice_iter(read(CA_CERTIFICATE)?.as_bytes())
        .collect::<Result<Vec<_>, _>>()
        .map_err(|error| refused(CA_CERTIFICATE, &error))?;
    let public = key.subject_public_key_info();
    if !bundle.iter().any(|ca| ca.windows(public.len()).any(|bytes| bytes == public)) {
        return Err(refused(CA_KEY, &"the key does not match ca.crt"));
    }
    Ok(key)
}

/// Creates a CA in `dir`, and returns its key.
fn create_ca(dir: &Path) -> Result<KeyPair, Failure> {
    let key = KeyPair::generate().map_err(Failure::crashed)?;
    let certificate = ca_params(&key).self_signed(&key).map_err(Failure::crashed)?;
    write(&dir.join(CA_KEY), &key.serialize_pem(), 0o600)?;
    write(&dir.join(CA_CERTIFICATE), &certificate.pem(), 0o644)?;
    Ok(key)
}

/// Describes the CA that has this key. The subject is derived from the key, so the key is enough
/// to sign, and the CAs in a bundle have different subjects.
fn ca_params(key: &KeyPair) -> CertificateParams {
    let suffix = key.der_bytes().iter().rev().take(8);
    let id: String = suffix.map(|byte| format!("{byte:02x}")).collect();
    let mut params = CertificateParams::default();
    describe(&mut params, &format!("Cartwheel CA {id}"), Duration::days(3_650));
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params
}

fn describe(params: &mut CertificateParams, name: &str, valid_for: Duration) {
    params.distinguished_name.push(DnType::CommonName, name);
    let now = OffsetDateTime::now_utc();
    // Clocks may differ by some minutes.
    params.not_before = now - Duration::hours(1);
    params.not_after = now + valid_for;
}

fn create_dir(path: &Path) -> Result<(), Failure> {
    let made = fs::DirBuilder::new().recursive(true).mode(0o700).create(path);
    made.map_err(|error| Failure::arguments(format!("{}: {error}", path.display())))
}

/// Replaces a file atomically.
fn write(path: &Path, text: &str, mode: u32) -> Result<(), Failure> {
    // A leftover of another file would keep its mode.
    let mut new = path.as_os_str().to_owned();
    new.push(".new");
    let write = || {
        let mut file =
            fs::OpenOptions::new().write(true).create(true).truncate(true).mode(mode).open(&new)?;
        file.write_all(text.as_bytes())?;
        file.sync_all()?;
        fs::rename(&new, path)
    };
    write().map_err(|error| Failure::crashed(format!("{}: {error}", path.display())))
}

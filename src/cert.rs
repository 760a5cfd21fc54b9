//! `cartwheel cert`: a minimal certificate authority, for operators who do not have one.

use std::{
    fs,
    io::Write,
    os::unix::fs::{DirBuilderExt, OpenOptionsExt},
    path::{Path, PathBuf},
};

use cartwheel_args::{duration_in, format_duration};
use cartwheel_client::Role;
use clap::ValueEnum;
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose,
};
use time::{Duration, OffsetDateTime};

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

The first call creates a certificate authority (ca.crt and ca.key). Keep ca.key off the nodes:
anyone who has it can issue certificates. To renew a certificate, repeat its command; nodes reload
the files without a restart.")]
pub(crate) struct Args {
    /// Role: node (full access), admin (membership, buckets, access keys, backups) or client (reads
    /// and writes)
    #[arg(hide_possible_values = true)]
    role: Holder,
    /// Name of the certificate, and of the subdirectory for its files
    name: String,
    /// DNS name or IP address at which browsers and SDKs reach the node; may be repeated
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
    /// An operator: members, buckets, access keys, backups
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

/// Makes a certificate, and the authority if there is none.
pub(crate) fn run(args: &Args) -> Result<Exit, Failure> {
    let Args { role, name, host, dir, valid_for } = args;
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    if name.is_empty() || name.starts_with('.') || !name.chars().all(is_plain) {
        let allowed = "expected letters, digits, -, _ and ., not starting with a dot";
        return Err(Failure::arguments(format!("invalid name '{name}': {allowed}")));
    }
    create_dir(dir)?;
    let authority = authority(dir)?;
    let mut names = vec![role.role().name().to_owned(), "localhost".to_owned()];
    names.push("127.0.0.1".to_owned());
    names.extend(host.iter().cloned());
    let params = CertificateParams::new(names);
    let mut params = params
        .map_err(|error| Failure::arguments(format!("--host {}: {error}", host.join(", "))))?;
    describe(&mut params, name, Duration::seconds(valid_for.as_secs() as i64));
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages =
        vec![ExtendedKeyUsagePurpose::ClientAuth, ExtendedKeyUsagePurpose::ServerAuth];
    let key = KeyPair::generate().map_err(Failure::crashed)?;
    let certificate = params.signed_by(&key, &authority).map_err(Failure::crashed)?;
    let holder_dir = dir.join(name);
    create_dir(&holder_dir)?;
    // A reader that finds new and old files together waits until they fit.
    write(&holder_dir.join("tls.key"), &key.serialize_pem(), 0o600)?;
    write(&holder_dir.join("tls.crt"), &certificate.pem(), 0o644)?;
    let root = fs::read_to_string(dir.join(ROOT)).map_err(Failure::crashed)?;
    write(&holder_dir.join(ROOT), &root, 0o644)?;
    let valid_for = format_duration(*valid_for);
    output::line(format!(
        "created a certificate in {}, valid for {valid_for}",
        holder_dir.display()
    ));
    Ok(Exit::Done)
}

const ROOT: &str = "ca.crt";

/// Loads or creates the authority in a directory. Its subject is constant, so its key is enough to
/// sign.
fn authority(dir: &Path) -> Result<Issuer<'static, KeyPair>, Failure> {
    let path = dir.join("ca.key");
    let mut params = CertificateParams::default();
    describe(&mut params, "Cartwheel authority", Duration::days(3_650));
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    if path.exists() {
        let wrong = |error: &dyn std::fmt::Display| {
            Failure::arguments(format!("{}: {error}", path.display()))
        };
        let pem = fs::read_to_string(&path).map_err(|error| wrong(&error))?;
        let key = KeyPair::from_pem(&pem).map_err(|error| wrong(&error))?;
        return Ok(Issuer::new(params, key));
    }
    let key = KeyPair::generate().map_err(Failure::crashed)?;
    let root = params.self_signed(&key).map_err(Failure::crashed)?;
    write(&dir.join(ROOT), &root.pem(), 0o644)?;
    write(&path, &key.serialize_pem(), 0o600)?;
    Ok(Issuer::new(params, key))
}

fn describe(params: &mut CertificateParams, name: &str, valid_for: Duration) {
    params.distinguished_name.push(DnType::CommonName, name);
    let now = OffsetDateTime::now_utc();
    // Clocks may differ by some minutes.
    (params.not_before, params.not_after) = (now - Duration::hours(1), now + valid_for);
}

fn create_dir(path: &Path) -> Result<(), Failure> {
    let made = fs::DirBuilder::new().recursive(true).mode(0o700).create(path);
    made.map_err(|error| Failure::arguments(format!("{}: {error}", path.display())))
}

/// Writes a file as a whole: nobody reads half of it.
fn write(path: &Path, text: &str, mode: u32) -> Result<(), Failure> {
    let new = path.with_extension("new");
    let write = || {
        let mut file =
            fs::OpenOptions::new().write(true).create(true).truncate(true).mode(mode).open(&new)?;
        file.write_all(text.as_bytes())?;
        file.sync_all()?;
        fs::rename(&new, path)
    };
    write().map_err(|error| Failure::crashed(format!("{}: {error}", path.display())))
}

//! Mutual TLS between nodes, clients and operators, with certificates from a private CA.
//!
//! A certificate directory contains `tls.crt`, `tls.key` and `ca.crt`, as a Kubernetes TLS secret
//! does. The holder's [`Role`] is a DNS name among the certificate's subject alternative names.
//! Host names are not verified, so a node keeps its certificate when its address changes. Replaced
//! files are reloaded without a restart. `ca.crt` may be a bundle of several CAs, which allows CA
//! rotation without downtime. An open connection is trusted only for as long as a new one would be:
//! see [`distrusted`] and [`replacement`].

mod files;
mod names;
mod path;
mod session;
mod validity;

use std::{
    io,
    ops::ControlFlow,
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use humantime::format_rfc3339_seconds;
use parking_lot::Mutex;
use tokio::{io::AsyncWriteExt, net::TcpStream, sync::watch};
use tokio_rustls::{
    TlsAcceptor, TlsConnector,
    rustls::{
        self, AlertDescription, CertificateError, ClientConfig, RootCertStore, ServerConfig,
        crypto::{CryptoProvider, ring},
        pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime},
        server::{WebPkiClientVerifier, danger::ClientCertVerifier},
        version::TLS13,
    },
};
use webpki::{EndEntityCert, KeyUsage};

pub use self::{
    files::read_pem,
    names::read_names,
    session::{Session, distrusted, replacement},
};
use self::{
    files::{CAS, CHAIN, Files, KEY},
    path::CertificationPath,
    session::Handshake,
    validity::Validity,
};
use crate::{
    handshake::{self, Hello, HelloResponse, Kind, Refused},
    reload,
    stream::Stream,
};

/// The first byte of a TLS connection. That of ours is 0.
const TLS_HANDSHAKE: u8 = 22;
/// The fatal alert `protocol_version` (RFC 8446, section 6).
const NO_TLS_ALERT: [u8; 7] = [21, 3, 3, 0, 2, 2, 70];

/// The permissions that a certificate grants. Each role includes the ones before it.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Role {
    /// May read and write keys.
    Client,
    /// May also change the layout, start reaping, and read the records that nodes store.
    Admin,
    /// May also connect as a peer.
    Node,
}

impl Role {
    /// All roles, most privileged first.
    pub const ALL: [Self; 3] = [Self::Node, Self::Admin, Self::Client];

    /// Returns the DNS name that marks this role in a certificate's subject alternative names.
    pub fn name(self) -> &'static str {
        match self {
            Self::Node => "node.cartwheel.internal",
            Self::Admin => "admin.cartwheel.internal",
            Self::Client => "client.cartwheel.internal",
        }
    }

    /// Checks that `role` permits the kind of connection that `hello` requests.
    ///
    /// # Errors
    /// Returns [`Refused::Forbidden`] with the name of the required role.
    pub fn check(role: Option<Self>, hello: &Hello) -> Result<(), Refused> {
        let needed = match hello.kind {
            Kind::Peer { .. } | Kind::IdentityQuery { .. } | Kind::Probe { .. } => Self::Node,
            Kind::Bootstrap { .. } => Self::Admin,
            Kind::Client { .. } => Self::Client,
        };
        if role >= Some(needed) {
            Ok(())
        } else {
            Err(Refused::Forbidden(needed.name().to_owned()))
        }
    }

    /// Returns the highest role whose exact name a certificate has. A wildcard grants none.
    fn of(certificate: &CertificateDer<'_>) -> Option<Self> {
        let parsed = EndEntityCert::try_from(certificate).ok()?;
        Self::ALL.into_iter().find(|role| {
            parsed.valid_dns_names().any(|name| name.eq_ignore_ascii_case(role.name()))
        })
    }
}

/// The error of loading a certificate directory. It names the file at fault.
#[derive(Debug, thiserror::Error)]
#[error("{}: {why}", path.display())]
pub struct TlsError {
    /// The file.
    path: PathBuf,
    /// What is wrong with it.
    why: String,
}

impl TlsError {
    fn new(dir: &Path, file: &str, why: impl ToString) -> Self {
        Self { path: dir.join(file), why: why.to_string() }
    }
}

/// The times at which the certificates in use expire.
#[derive(Clone, Copy, Debug)]
pub struct Expiry {
    /// The expiry of the certificate, or an earlier one of an intermediate on its path to the CA.
    pub certificate: SystemTime,
    /// The expiry of the CA in `ca.crt` that issued the certificate.
    pub ca: SystemTime,
}

/// A certificate, its private key and the trusted CAs. Cloning is cheap.
///
/// A thread reloads replaced files within a second, and their CAs apply at once. The previous
/// certificate stays in use, if it can, until the new one has been valid for five minutes.
#[derive(Clone, Debug)]
pub struct Tls(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    /// The files in use.
    configs: watch::Sender<Arc<Configs>>,
    reloaded: Mutex<Reloaded>,
    /// The role that the files must grant, at first and at every reload.
    required: Role,
}

/// The state of the files on disk.
#[derive(Debug)]
struct Reloaded {
    /// The last files that loaded. Their certificate may be waiting to come into use.
    newest: Arc<Configs>,
    /// Why the files on disk do not load.
    error: Option<TlsError>,
}

#[derive(Debug)]
struct Configs {
    files: Files,
    dialler: Arc<ClientConfig>,
    acceptor: Arc<ServerConfig>,
    /// The acceptor's check of a dialler's certificate.
    verifier: Arc<dyn ClientCertVerifier>,
    /// For HTTPS, where clients present no certificate.
    https: Arc<ServerConfig>,
    role: Role,
    paths: Vec<CertificationPath>,
    /// The periods of the CAs, in the order of `ca.crt`.
    ca_periods: Vec<Validity>,
}

impl Tls {
    /// Loads `tls.crt`, `tls.key` and `ca.crt` from `dir`.
    ///
    /// # Errors
    /// Returns [`TlsError`] if a file is missing or invalid, or if the certificate has no [`Role`],
    /// does not match the key, or was not issued by a CA in `ca.crt`. An expired certificate is
    /// loaded, so that a node can run until it is renewed; see [`Tls::check_validity`].
    pub fn read(dir: &Path) -> Result<Self, TlsError> {
        Self::read_as(dir, Role::Client)
    }

    /// Like [`Tls::read`], for a holder that needs the role `required`, now and after any reload.
    ///
    /// # Errors
    /// Also returns [`TlsError`] if the certificate cannot be used in that role.
    pub fn read_as(dir: &Path, required: Role) -> Result<Self, TlsError> {
        let newest = Arc::new(Configs::load(Files::read(dir)?, required)?);
        let configs = watch::Sender::new(newest.clone());
        let reloaded = Mutex::new(Reloaded { newest, error: None });
        let shared = Arc::new(Shared { configs, reloaded, required });
        let weak = Arc::downgrade(&shared);
        reload::spawn(move || {
            let Some(shared) = weak.upgrade() else { return ControlFlow::Break(()) };
            Self(shared).refresh();
            ControlFlow::Continue(())
        });
        Ok(Self(shared))
    }

    /// Returns the role that the certificate grants.
    pub fn role(&self) -> Role {
        self.configs().role
    }

    /// Returns when the certificate and its CA expire.
    pub fn expiry(&self) -> Expiry {
        let configs = self.configs();
        let path = configs.path(SystemTime::now());
        Expiry { certificate: path.validity.not_after, ca: configs.ca_periods[path.ca].not_after }
    }

    /// Checks that the certificate is valid now.
    ///
    /// # Errors
    /// Returns [`TlsError`] if it has expired or is not valid yet.
    pub fn check_validity(&self) -> Result<(), TlsError> {
        let configs = self.configs();
        let now = SystemTime::now();
        let Some(why) = configs.path(now).error(now) else { return Ok(()) };
        Err(configs.files.error(CHAIN, why))
    }

    /// Returns a sentence for each problem that needs an operator: the certificate or its CA has
    /// expired or is about to, or replaced files cannot be loaded or used.
    pub fn problems(&self) -> Vec<String> {
        let reloaded = self.0.reloaded.lock();
        let configs = self.configs();
        let now = SystemTime::now();
        let path = configs.path(now);
        let certificate = path.validity.warning(now);
        let ca = configs.ca_periods[path.ca].warning(now);
        let problems = [
            certificate.map(|why| format!("{} {why}; renew it", path.limiting_certificate(now))),
            ca.map(|why| format!("the CA certificate {why}; rotate the CA")),
            configs.waiting_problem(&reloaded.newest, now),
            reloaded.error.as_ref().map(|error| {
                format!("cannot reload {error}; the previous certificate files stay in use")
            }),
        ];
        problems.into_iter().flatten().collect()
    }

    /// Returns whether a new certificate has been loaded, but the previous one is still in use.
    pub fn has_waiting_certificate(&self) -> bool {
        let reloaded = self.0.reloaded.lock();
        reloaded.newest.files != self.configs().files
    }

    /// Calls `on_reload` whenever another certificate or other CAs come into use.
    pub async fn follow(&self, on_reload: impl Fn()) -> ! {
        let mut configs = self.0.configs.subscribe();
        loop {
            configs.changed().await.expect("the sender is borrowed");
            on_reload();
        }
    }

    /// Secures a connection to a node, on its RPC or its HTTP port.
    ///
    /// # Errors
    /// Returns an error if the connection is lost or the handshake fails. It has the kind
    /// `InvalidData` if a node has responded, and either side has rejected the other.
    pub async fn dial(&self, stream: TcpStream) -> io::Result<Stream> {
        // In TLS 1.3 the server's rejection would only arrive after the handshake.
        self.check_validity().map_err(rejection)?;
        let name = ServerName::try_from(Role::Node.name()).map_err(io::Error::other)?;
        let handshake = Handshake::begin(self);
        let stream = TlsConnector::from(handshake.configs.dialler.clone()).connect(name, stream);
        let stream = handshake.finish(stream.await.map_err(explain)?.into())?;

        // rustls also accepts a wildcard for the name.
        if role(&stream) != Some(Role::Node) {
            let why = format!("the node's certificate lacks the name {}", Role::Node.name());
            return Err(rejection(why));
        }
        Ok(stream)
    }

    /// Secures a connection that a node or a client has opened. One that speaks without TLS is told
    /// what it lacks.
    async fn accept(&self, mut stream: TcpStream) -> io::Result<Stream> {
        let mut first = [0];
        stream.peek(&mut first).await?;
        if first != [TLS_HANDSHAKE] {
            handshake::respond(&mut stream, &HelloResponse::Refused(Refused::NeedsTls)).await?;
            stream.shutdown().await?;
            return Err(io::Error::other("the caller did not use TLS"));
        }
        let handshake = Handshake::begin(self);
        let stream = TlsAcceptor::from(handshake.configs.acceptor.clone()).accept(stream).await?;
        handshake.finish(stream.into())
    }

    /// Performs the server side of a TLS handshake without requiring a client certificate, for
    /// HTTPS.
    ///
    /// # Errors
    /// Returns an error if the connection is lost or the handshake fails.
    pub async fn accept_anonymous(&self, stream: TcpStream) -> io::Result<Stream> {
        let handshake = Handshake::begin(self);
        let stream = TlsAcceptor::from(handshake.configs.https.clone()).accept(stream).await?;
        handshake.finish(stream.into())
    }

    fn configs(&self) -> Arc<Configs> {
        self.0.configs.borrow().clone()
    }

    /// Reloads the files if their contents have changed, and switches to a certificate that has
    /// waited long enough. Files that cannot be loaded, perhaps because only some of them have been
    /// copied so far, are tried again at every check.
    fn refresh(&self) {
        let Shared { configs, reloaded, required } = &*self.0;
        let current = self.configs();
        let read = Files::read(&current.files.dir);
        let mut reloaded = reloaded.lock();
        reloaded.error = None;
        if !read.as_ref().is_ok_and(|files| *files == reloaded.newest.files) {
            match read.and_then(|files| Configs::load(files, *required)) {
                Ok(new) => reloaded.newest = Arc::new(new),
                Err(error) => reloaded.error = Some(error),
            }
        }

        let chosen = choose(&current.files, &reloaded.newest, *required, SystemTime::now());
        if chosen.files != current.files {
            configs.send_replace(chosen);
        }
    }
}

/// Returns the files to use at `now`: the current certificate with the new CAs, for as long as they
/// accept it and it does not yield to the new certificate, and otherwise the new files.
fn choose(current: &Files, new: &Arc<Configs>, required: Role, now: SystemTime) -> Arc<Configs> {
    let kept = current.with_cas_of(&new.files);
    if kept != new.files
        && let Ok(kept) = Configs::load(kept, required)
        && !kept.path(now).validity.yields_to(new.path(now).validity, now)
    {
        return Arc::new(kept);
    }
    new.clone()
}

fn rejection(why: impl ToString) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why.to_string())
}

/// The error of a dial that has reached a node whose certificate has expired.
#[derive(Debug, thiserror::Error)]
#[error("the node's certificate expired at {}", format_rfc3339_seconds(*.0))]
pub(crate) struct PeerExpired(SystemTime);

/// Rewrites the errors of a dial that have Unix timestamps, or hide their cause.
fn explain(error: io::Error) -> io::Error {
    let time = |at: &UnixTime| UNIX_EPOCH + Duration::from_secs(at.as_secs());
    match error.get_ref().and_then(|cause| cause.downcast_ref()) {
        Some(rustls::Error::InvalidCertificate(CertificateError::ExpiredContext {
            not_after,
            ..
        })) => io::Error::new(error.kind(), PeerExpired(time(not_after))),
        Some(rustls::Error::InvalidCertificate(CertificateError::NotValidYetContext {
            not_before,
            ..
        })) => {
            let time = format_rfc3339_seconds(time(not_before));
            rejection(format!("the node's certificate is not valid before {time}"))
        }
        Some(rustls::Error::AlertReceived(AlertDescription::ProtocolVersion)) => {
            rejection("the node does not use TLS")
        }
        Some(_) | None => error,
    }
}

/// Secures an accepted connection, if this side has certificates.
///
/// # Errors
/// Returns an error if the connection is lost, the certificate is untrusted, or time runs out.
pub async fn accept(tls: Option<&Tls>, stream: TcpStream, timeout: Duration) -> io::Result<Stream> {
    let accepting = async {
        match tls {
            Some(tls) => tls.accept(stream).await,
            None => accept_plain(stream).await,
        }
    };
    tokio::time::timeout(timeout, accepting).await.map_err(|_| io::ErrorKind::TimedOut)?
}

/// Refuses a caller that begins with TLS, in a way that it cannot take for silence.
async fn accept_plain(mut stream: TcpStream) -> io::Result<Stream> {
    let mut first = [0];
    stream.peek(&mut first).await?;
    if first == [TLS_HANDSHAKE] {
        stream.write_all(&NO_TLS_ALERT).await?;
        stream.shutdown().await?;
        return Err(io::Error::other("the caller uses TLS, and this node does not"));
    }
    Ok(Stream::Plain(stream))
}

/// Returns the role of the remote side. Without TLS, it has all permissions.
pub fn role(stream: &Stream) -> Option<Role> {
    match stream {
        Stream::Plain(_) => Some(Role::Node),
        Stream::Tls(session) => session.remote_chain().first().and_then(Role::of),
    }
}

/// The curves and ciphers. ring needs no long build in C; what it lacks, and is marked deprecated
/// for, are key exchanges that a quantum computer cannot break.
#[expect(deprecated, reason = "see above")]
fn crypto() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}

impl Configs {
    fn load(files: Files, required: Role) -> Result<Self, TlsError> {
        let chain = files.chain()?;
        let Some(role) = Role::of(&chain.ders[0]) else {
            let names = Role::ALL.map(Role::name).join(", ");
            return Err(
                files.error(CHAIN, format!("the certificate has none of the names {names}"))
            );
        };
        if role < required {
            let why = format!("the certificate is for {}, not {}", role.name(), required.name());
            return Err(files.error(CHAIN, why));
        }
        let key = files.key()?;

        let cas = files.cas()?;
        let mut roots = RootCertStore::empty();
        for (number, ca) in (1..).zip(cas.ders) {
            let invalid = |why| files.error(CAS, format!("certificate {number} is invalid: {why}"));
            roots.add(ca).map_err(invalid)?;
        }
        let paths_for = |usage| CertificationPath::all(&chain, &roots.roots, usage);
        let paths = paths_for(KeyUsage::client_auth()).map_err(|error| {
            files.error(CHAIN, format!("no CA in ca.crt accepts the certificate ({error})"))
        })?;
        if required == Role::Node && paths_for(KeyUsage::server_auth()).is_err() {
            return Err(files.error(CHAIN, "a node's certificate must allow server authentication"));
        }

        Self::new(&files, chain.ders, &key, roots, role, paths, cas.periods).map_err(|error| {
            if matches!(error, rustls::Error::InconsistentKeys(_)) {
                files.error(KEY, "the key does not match the certificate in tls.crt")
            } else {
                files.error(KEY, error)
            }
        })
    }

    fn new(
        files: &Files,
        chain: Vec<CertificateDer<'static>>,
        key: &PrivateKeyDer<'static>,
        roots: RootCertStore,
        role: Role,
        paths: Vec<CertificationPath>,
        ca_periods: Vec<Validity>,
    ) -> Result<Self, rustls::Error> {
        let dialler = ClientConfig::builder_with_provider(crypto())
            .with_protocol_versions(&[&TLS13])?
            .with_root_certificates(roots.clone())
            .with_client_auth_cert(chain.clone(), key.clone_key())?;
        let server =
            ServerConfig::builder_with_provider(crypto()).with_protocol_versions(&[&TLS13])?;
        let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), crypto());
        let verifier =
            verifier.build().map_err(|error| rustls::Error::General(error.to_string()))?;
        let mut acceptor = (server.clone().with_client_cert_verifier(verifier.clone()))
            .with_single_cert(chain.clone(), key.clone_key())?;
        // A resumed session skips certificate verification, so it would outlive the certificate.
        acceptor.send_tls13_tickets = 0;
        let mut https = server.with_no_client_auth().with_single_cert(chain, key.clone_key())?;
        https.alpn_protocols = vec![b"http/1.1".to_vec()];
        Ok(Self {
            files: files.clone(),
            dialler: Arc::new(dialler),
            acceptor: Arc::new(acceptor),
            verifier,
            https: Arc::new(https),
            role,
            paths,
            ca_periods,
        })
    }

    /// Returns the path that lasts longest, among those that are valid at `now` if there are any.
    fn path(&self, now: SystemTime) -> &CertificationPath {
        let best = self.paths.iter().max_by_key(|path| {
            let is_valid = path.validity.error(now).is_none();
            (is_valid, path.validity.not_after, self.ca_periods[path.ca].not_after)
        });
        best.expect("files without a path do not load")
    }

    /// Describes a certificate that waits to replace this one, unless it is an ordinary renewal.
    fn waiting_problem(&self, waiting: &Self, now: SystemTime) -> Option<String> {
        if waiting.files == self.files {
            return None;
        }
        let old = self.path(now);
        let new = waiting.path(now);
        if let Some(why) = new.error(now) {
            let error = waiting.files.error(CHAIN, why);
            return Some(format!("cannot use {error}; the previous certificate stays in use"));
        }
        if old.ca == new.ca {
            return None;
        }
        let until = format_rfc3339_seconds(old.validity.handover(new.validity));
        Some(format!("the previous certificate stays in use until {until}; keep its CA trusted"))
    }
}

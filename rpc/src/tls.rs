//! Mutual TLS between nodes, clients and operators, with certificates from one CA.
//!
//! A certificate directory contains `tls.crt`, `tls.key` and `ca.crt`, as a Kubernetes TLS secret
//! does. The holder's [`Role`] is a DNS name among the certificate's subject alternative names.
//! Host names are not verified, so a node keeps its certificate when its address changes. Replaced
//! files are reloaded without a restart.

use std::{
    io,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, Instant, SystemTime},
};

use tokio::{io::AsyncWriteExt, net::TcpStream, time::timeout};
use tokio_rustls::{
    TlsAcceptor, TlsConnector,
    rustls::{
        self, ClientConfig, RootCertStore, ServerConfig,
        client::verify_server_name,
        crypto::{CryptoProvider, ring},
        pki_types::{CertificateDer, PrivateKeyDer, ServerName, pem::PemObject},
        server::{ParsedCertificate, WebPkiClientVerifier},
        version::TLS13,
    },
};

use crate::{
    handshake::{self, Answer, Hello, Kind, Refused},
    stream::Stream,
};

/// The minimum time between checks for replaced files.
const RELOAD_INTERVAL: Duration = Duration::from_secs(10);
/// The first byte of a TLS connection. That of ours is 0.
const TLS_HANDSHAKE: u8 = 22;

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
            Kind::Peer { .. } | Kind::Inquiry { .. } => Self::Node,
            Kind::Bootstrap { .. } => Self::Admin,
            Kind::Client => Self::Client,
        };
        if role >= Some(needed) {
            Ok(())
        } else {
            Err(Refused::Forbidden(needed.name().to_owned()))
        }
    }

    fn of(certificate: &CertificateDer<'_>) -> Option<Self> {
        let parsed = ParsedCertificate::try_from(certificate).ok()?;
        Self::ALL.into_iter().find(|role| {
            ServerName::try_from(role.name())
                .is_ok_and(|name| verify_server_name(&parsed, &name).is_ok())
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

/// A certificate, its private key and the trusted CA. Cloning is cheap.
///
/// New connections pick up replaced files within ten seconds.
#[derive(Clone, Debug)]
pub struct Tls(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    dir: PathBuf,
    read: Mutex<Read>,
}

/// The files as they were read last.
#[derive(Debug)]
struct Read {
    checked_at: Instant,
    changed: [Option<SystemTime>; 3],
    configs: Configs,
}

#[derive(Clone, Debug)]
struct Configs {
    dialler: Arc<ClientConfig>,
    acceptor: Arc<ServerConfig>,
    /// For HTTPS, where clients present no certificate.
    https: Arc<ServerConfig>,
}

impl Tls {
    /// Loads `tls.crt`, `tls.key` and `ca.crt` from `dir`.
    ///
    /// # Errors
    /// Returns [`TlsError`] if a file is missing or invalid, or the certificate has no [`Role`].
    pub fn read(dir: &Path) -> Result<Self, TlsError> {
        let changed = changed(dir);
        let configs = Configs::read(dir)?;
        let read = Mutex::new(Read { checked_at: Instant::now(), changed, configs });
        Ok(Self(Arc::new(Shared { dir: dir.to_owned(), read })))
    }

    /// Secures a connection to a node.
    pub(crate) async fn dial(&self, stream: TcpStream) -> io::Result<Stream> {
        let name = ServerName::try_from(Role::Node.name()).map_err(io::Error::other)?;
        let stream = TlsConnector::from(self.configs().dialler).connect(name, stream).await?;
        Ok(Stream::Tls(Box::new(stream.into())))
    }

    /// Secures a connection that a node or a client has opened. One that speaks without TLS is told
    /// what it lacks.
    async fn accept(&self, mut stream: TcpStream) -> io::Result<Stream> {
        let mut first = [0];
        stream.peek(&mut first).await?;
        if first != [TLS_HANDSHAKE] {
            handshake::answer(&mut stream, &Answer::Refused(Refused::NeedsTls)).await?;
            stream.shutdown().await?;
            return Err(io::Error::other("the caller did not use TLS"));
        }
        let stream = TlsAcceptor::from(self.configs().acceptor).accept(stream).await?;
        Ok(Stream::Tls(Box::new(stream.into())))
    }

    /// Performs the server side of a TLS handshake without requiring a client certificate, for
    /// HTTPS.
    ///
    /// # Errors
    /// Returns an error if the connection is lost or the handshake fails.
    pub async fn accept_anonymous(&self, stream: TcpStream) -> io::Result<Stream> {
        let stream = TlsAcceptor::from(self.configs().https).accept(stream).await?;
        Ok(Stream::Tls(Box::new(stream.into())))
    }

    fn configs(&self) -> Configs {
        let Shared { dir, read } = &*self.0;
        let mut read = read.lock().unwrap_or_else(PoisonError::into_inner);
        if read.checked_at.elapsed() >= RELOAD_INTERVAL {
            read.checked_at = Instant::now();
            let changed = changed(dir);
            // Half of the files may be new: those that do not fit together are read again.
            if changed != read.changed
                && let Ok(configs) = Configs::read(dir)
            {
                (read.changed, read.configs) = (changed, configs);
            }
        }
        read.configs.clone()
    }
}

/// Secures an accepted connection, if this side has certificates.
///
/// # Errors
/// The connection broke, its certificate is not of the authority, or it took too long.
pub async fn accept(tls: Option<&Tls>, stream: TcpStream, within: Duration) -> io::Result<Stream> {
    let Some(tls) = tls else { return Ok(Stream::Plain(stream)) };
    timeout(within, tls.accept(stream)).await.map_err(|_| io::ErrorKind::TimedOut)?
}

/// What the other side of a connection may do: everything where there are no certificates.
pub fn role(stream: &Stream) -> Option<Role> {
    match stream {
        Stream::Plain(_) => Some(Role::Node),
        Stream::Tls(stream) => {
            let shown = stream.get_ref().1.peer_certificates();
            shown.and_then(<[_]>::first).and_then(Role::of)
        }
    }
}

const FILES: [&str; 3] = ["tls.crt", "tls.key", "ca.crt"];

fn changed(dir: &Path) -> [Option<SystemTime>; 3] {
    FILES.map(|file| std::fs::metadata(dir.join(file)).and_then(|found| found.modified()).ok())
}

/// The curves and ciphers. ring needs no long build in C; what it lacks, and is marked deprecated
/// for, are key exchanges that a quantum computer cannot break.
#[expect(deprecated, reason = "see above")]
fn crypto() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}

impl Configs {
    fn read(dir: &Path) -> Result<Self, TlsError> {
        let [certificate, key, authority] = FILES.map(|file| dir.join(file));
        let wrong = |path: &Path, why: String| TlsError { path: path.to_owned(), why };
        let chain = certificates(&certificate)?;
        if chain.first().and_then(Role::of).is_none() {
            let names = Role::ALL.map(Role::name).join(", ");
            let why = format!("the certificate has none of the names {names}");
            return Err(wrong(&certificate, why));
        }
        let private = PrivateKeyDer::from_pem_file(&key);
        let private = private.map_err(|error| wrong(&key, error.to_string()))?;
        let mut roots = RootCertStore::empty();
        for root in certificates(&authority)? {
            roots.add(root).map_err(|error| wrong(&authority, error.to_string()))?;
        }
        Self::new(chain, &private, roots).map_err(|error| wrong(&certificate, error.to_string()))
    }

    fn new(
        chain: Vec<CertificateDer<'static>>,
        key: &PrivateKeyDer<'static>,
        roots: RootCertStore,
    ) -> Result<Self, rustls::Error> {
        let roots = Arc::new(roots);
        let crypto = crypto();
        let dialler = ClientConfig::builder_with_provider(crypto.clone())
            .with_protocol_versions(&[&TLS13])?
            .with_root_certificates(roots.clone())
            .with_client_auth_cert(chain.clone(), key.clone_key())?;
        let callers = WebPkiClientVerifier::builder_with_provider(roots, crypto.clone());
        let callers = callers.build().map_err(|error| rustls::Error::General(error.to_string()))?;
        let acceptor = || {
            ServerConfig::builder_with_provider(crypto.clone()).with_protocol_versions(&[&TLS13])
        };
        let known = acceptor()?.with_client_cert_verifier(callers);
        let mut https =
            acceptor()?.with_no_client_auth().with_single_cert(chain.clone(), key.clone_key())?;
        https.alpn_protocols = vec![b"http/1.1".to_vec()];
        Ok(Self {
            dialler: Arc::new(dialler),
            acceptor: Arc::new(known.with_single_cert(chain, key.clone_key())?),
            https: Arc::new(https),
        })
    }
}

fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let wrong = |why: String| TlsError { path: path.to_owned(), why };
    let read = CertificateDer::pem_file_iter(path).and_then(Iterator::collect::<Result<Vec<_>, _>>);
    match read {
        Ok(found) if found.is_empty() => Err(wrong("it contains no certificate".to_owned())),
        Ok(found) => Ok(found),
        Err(error) => Err(wrong(error.to_string())),
    }
}

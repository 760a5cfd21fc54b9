//! Open TLS connections, whose trust ends with their certificates.
//!
//! The side that accepted a connection verifies the dialler's certificate again after each reload
//! and at its expiry. The dialler replaces its connection at the same events on its own side: the
//! new handshake verifies the node, and presents a renewed certificate before the old one is
//! refused. While that handshake fails, the dialler keeps the connection if it still trusts it.

use std::{
    future::pending,
    io,
    pin::pin,
    sync::Arc,
    time::{Duration, SystemTime},
};

use tokio::{
    net::TcpStream,
    sync::watch,
    time::{sleep, timeout},
};
use tokio_rustls::{
    TlsStream,
    rustls::{
        self,
        pki_types::{CertificateDer, UnixTime},
    },
};

use super::{Configs, Tls, validity::Validity};
use crate::{connect::ConnectionError, stream::Stream};

/// A certificate is valid throughout the second in which it expires.
const LAST_SECOND: Duration = Duration::from_secs(1);
/// The longest wait for an expiry without a look at the wall clock, which may be stepped.
const MAX_SLEEP: Duration = Duration::from_secs(60);
/// The pause between two attempts to replace a connection.
const REDIAL_AFTER: Duration = Duration::from_secs(1);

/// A TLS connection, and what its handshake relied on.
#[derive(Debug)]
pub struct Session {
    pub(crate) stream: TlsStream<TcpStream>,
    trust: Trust,
}

/// A handshake in progress. A reload or an expiry during it counts as one after it.
pub(super) struct Handshake {
    pub(super) configs: Arc<Configs>,
    trust: Trust,
}

/// The grounds on which the remote side was last verified.
#[derive(Clone, Debug)]
struct Trust {
    /// Keeps the files reloading.
    _tls: Tls,
    /// The files that were in use are marked as seen.
    configs: watch::Receiver<Arc<Configs>>,
    verified_at: SystemTime,
    /// The first invalid moment of each of the remote side's certificates.
    expiries: Vec<SystemTime>,
}

impl Handshake {
    pub(super) fn begin(tls: &Tls) -> Self {
        let mut receiver = tls.0.configs.subscribe();
        let configs = receiver.borrow_and_update().clone();
        let verified_at = SystemTime::now();
        let trust =
            Trust { _tls: tls.clone(), configs: receiver, verified_at, expiries: Vec::new() };
        Self { configs, trust }
    }

    pub(super) fn finish(self, stream: TlsStream<TcpStream>) -> io::Result<Stream> {
        let mut trust = self.trust;
        for certificate in stream.get_ref().1.peer_certificates().unwrap_or_default() {
            let validity = Validity::parse(certificate).map_err(io::Error::other)?;
            trust.expiries.push(validity.not_after + LAST_SECOND);
        }
        Ok(Stream::Tls(Box::new(Session { stream, trust })))
    }
}

impl Session {
    /// Returns the remote side's certificate and its intermediates; none for an HTTPS client.
    pub(super) fn remote_chain(&self) -> &[CertificateDer<'static>] {
        self.stream.get_ref().1.peer_certificates().unwrap_or_default()
    }
}

impl Trust {
    /// Waits for the next reload or expiry, and returns the files by which to verify again.
    async fn lapsed(&mut self) -> Arc<Configs> {
        let ahead = self.expiries.iter().filter(|expiry| **expiry > self.verified_at);
        let next_expiry = ahead.min().copied();
        let expired = async {
            let Some(expiry) = next_expiry else { return pending().await };
            while let Ok(left) = expiry.duration_since(SystemTime::now()) {
                sleep(left.min(MAX_SLEEP)).await;
            }
        };
        tokio::select! {
            Ok(()) = self.configs.changed() => {}
            () = expired => {}
        }
        self.verified_at = SystemTime::now();
        self.configs.borrow_and_update().clone()
    }
}

/// Returns a future that yields the reason once the remote side's certificate would be refused. It
/// is never ready without a certificate.
pub fn distrusted(stream: &Stream) -> impl Future<Output = rustls::Error> + Send + use<> {
    let session = stream.session();
    let shown = session.and_then(|session| {
        let (certificate, intermediates) = session.remote_chain().split_first()?;
        Some((session.trust.clone(), certificate.clone(), intermediates.to_vec()))
    });
    async move {
        let Some((mut trust, certificate, intermediates)) = shown else { return pending().await };
        loop {
            let verifier = &trust.lapsed().await.verifier;
            if let Err(why) =
                verifier.verify_client_cert(&certificate, &intermediates, UnixTime::now())
            {
                return why;
            }
        }
    }
}

/// Returns a future that yields the replacement of a dialled connection, once this side's files
/// have changed or the node's certificate has expired. It is never ready without TLS.
///
/// It repeats `dial` until that succeeds. It fails if the connection is [`distrusted`] meanwhile,
/// or if the node refuses a stale store, which must be reported (rule I3).
pub fn replacement<T, F, D>(
    stream: &Stream,
    dial: D,
) -> impl Future<Output = Result<T, ConnectionError>> + use<T, F, D>
where
    F: Future<Output = Result<T, ConnectionError>>,
    D: Fn() -> F,
{
    let trust = stream.session().map(|session| session.trust.clone());
    let distrusted = distrusted(stream);
    async move {
        let Some(mut trust) = trust else { return pending().await };
        trust.lapsed().await;
        let mut distrusted = pin!(distrusted);
        let mut was_logged = false;
        loop {
            let error = match dial().await {
                Ok(replacement) => return Ok(replacement),
                Err(error) => error,
            };
            if error.is_behind() || timeout(REDIAL_AFTER, &mut distrusted).await.is_ok() {
                return Err(error);
            }
            if !was_logged {
                tracing::warn!(%error, "keeping a connection that has the previous certificates");
                was_logged = true;
            }
        }
    }
}

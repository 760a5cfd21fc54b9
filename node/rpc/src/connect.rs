//! Outgoing connections: TCP options, TLS and the handshake.

use std::{
    io,
    net::SocketAddr,
    sync::Arc,
    time::{Duration, Instant},
};

use futures::{StreamExt, stream::FuturesUnordered};
use rustix::net::sockopt;
use tokio::{net::TcpStream, time::timeout};
use tokio_rustls::rustls::{self, CertificateError};

use cartwheel_protocol::membership::IdentityResponse;

use crate::{
    handshake::{self, HandshakeError, Hello, Refused, Welcome},
    names,
    stream::Stream,
    tls::{PeerExpired, Tls},
};

/// The head start of an attempt to connect, before the host's next address is tried (RFC 8305).
const ATTEMPT_DELAY: Duration = Duration::from_millis(100);
/// The idle time after which TCP keepalive probes start.
const KEEPALIVE_IDLE: Duration = Duration::from_secs(60);
/// The interval between keepalive probes.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);
/// The system closes a connection after this number of unanswered probes.
const KEEPALIVE_PROBES: u32 = 6;

/// The reason why a connection could not be opened, or a call on it failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ConnectionError {
    /// The host name could not be resolved.
    #[error("the DNS lookup of {address} failed: {why}")]
    Unresolved {
        /// The address that was dialled.
        address: Arc<str>,
        /// The resolver's message.
        why: String,
    },
    /// The TCP connection could not be established.
    #[error("cannot connect to {address}: {why}")]
    Unreachable {
        /// The address that was dialled.
        address: Arc<str>,
        /// The underlying error.
        why: io::Error,
    },
    /// The TLS handshake failed.
    #[error("TLS handshake with {address} failed: {why}")]
    Insecure {
        /// The address that was dialled.
        address: Arc<str>,
        /// The underlying error.
        why: io::Error,
    },
    /// The Cartwheel handshake failed.
    #[error(transparent)]
    Handshake(#[from] HandshakeError),
    /// The connection was lost. A call in flight may have been executed.
    #[error("the connection was closed")]
    Ended,
    /// The call timed out after this duration. It may have been executed.
    #[error("no response within {0:?}")]
    Silent(Duration),
    /// The other side could not decode a message.
    #[error("the peer could not decode the request: {0}")]
    Undecodable(String),
}

/// Why one side of a connection has rejected the other's certificate.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum CertificateProblem {
    /// The node's certificate has expired.
    Expired,
    /// None of the dialler's CAs has signed the node's certificate.
    UnknownIssuer,
    /// The node refuses the dialler's certificate.
    Refused,
}

impl ConnectionError {
    /// Returns the problem with a certificate that has caused this error, if it is a common one.
    #[doc(hidden)]
    pub fn certificate_problem(&self) -> Option<CertificateProblem> {
        // In TLS 1.3 the node's rejection arrives only after the TLS handshake.
        let (Self::Insecure { why, .. } | Self::Handshake(HandshakeError::Io(why))) = self else {
            return None;
        };
        let cause = why.get_ref()?;
        match cause.downcast_ref() {
            Some(rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer)) => {
                Some(CertificateProblem::UnknownIssuer)
            }
            Some(rustls::Error::AlertReceived(_)) => Some(CertificateProblem::Refused),
            Some(_) | None => cause.is::<PeerExpired>().then_some(CertificateProblem::Expired),
        }
    }

    /// Returns whether a peer refused this node because this node's store is stale.
    #[doc(hidden)]
    pub fn is_behind(&self) -> bool {
        matches!(self, Self::Handshake(HandshakeError::Refused(Refused::Behind(_))))
    }
}

/// Connects to `address` (`host:port`), with TLS if `tls` is given, and performs the handshake.
/// The timeout `connect` applies to each IP address, and begins once the name is
/// [resolved](names).
///
/// # Errors
/// Returns [`ConnectionError`] if the node is unreachable, refuses, or does not respond in time.
pub async fn dial(
    address: &str,
    hello: &Hello,
    tls: Option<&Tls>,
    connect: Duration,
    handshake: Duration,
) -> Result<(Stream, Welcome), ConnectionError> {
    let (stream, welcome, _) = timed_dial(address, hello, tls, connect, handshake).await?;
    Ok((stream, welcome))
}

/// Connects like [`dial`], and also returns the duration of the handshake, which is one round trip.
///
/// # Errors
/// Returns [`ConnectionError`] if the node is unreachable, refuses, or does not respond in time.
pub async fn timed_dial(
    address: &str,
    hello: &Hello,
    tls: Option<&Tls>,
    connect: Duration,
    handshake: Duration,
) -> Result<(Stream, Welcome, Duration), ConnectionError> {
    let mut stream = reach(address, tls, connect).await?;
    let began = Instant::now();
    let welcome = handshake::greet(&mut stream, hello, handshake).await?;
    Ok((stream, welcome, began.elapsed()))
}

/// Connects to `address` (`host:port`) and sends an identity query.
///
/// # Errors
/// Returns [`ConnectionError`] if the node is unreachable, refuses, or does not respond in time.
pub async fn query_identity(
    address: &str,
    query: &Hello,
    tls: Option<&Tls>,
    deadline: Duration,
) -> Result<IdentityResponse, ConnectionError> {
    let mut stream = reach(address, tls, deadline).await?;
    let mut identity_response = handshake::query_identity(&mut stream, query, deadline).await?;
    identity_response.from.address = address.into();
    Ok(identity_response)
}

async fn reach(
    address: &str,
    tls: Option<&Tls>,
    deadline: Duration,
) -> Result<Stream, ConnectionError> {
    let resolved = names::resolve(address).await;
    let targets =
        resolved.map_err(|why| ConnectionError::Unresolved { address: Arc::from(address), why })?;
    let opened = first_success(targets, |target| open_stream(target, deadline)).await;
    let stream =
        opened.map_err(|why| ConnectionError::Unreachable { address: Arc::from(address), why })?;
    let Some(tls) = tls else { return Ok(stream.into()) };
    let secured = timeout(deadline, tls.dial(stream)).await;
    let secured = secured.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
    secured.map_err(|why| ConnectionError::Insecure { address: Arc::from(address), why })
}

/// Tries the targets in order, and returns the first success or the last error. An attempt begins
/// when an earlier one has failed, or has taken [`ATTEMPT_DELAY`].
async fn first_success<T, F: Future<Output = io::Result<T>>>(
    targets: Vec<SocketAddr>,
    attempt: impl Fn(SocketAddr) -> F,
) -> io::Result<T> {
    let mut targets = targets.into_iter();
    let mut running = FuturesUnordered::new();
    let mut last_error = io::ErrorKind::AddrNotAvailable.into();
    loop {
        running.extend(targets.next().map(&attempt));
        match timeout(ATTEMPT_DELAY, running.next()).await {
            Ok(Some(Ok(opened))) => return Ok(opened),
            Ok(Some(Err(error))) => last_error = error,
            Ok(None) => return Err(last_error),
            Err(_still_running) => {}
        }
    }
}

/// Opens a TCP connection with [`set_options`].
async fn open_stream(address: SocketAddr, deadline: Duration) -> io::Result<TcpStream> {
    let stream = timeout(deadline, TcpStream::connect(address))
        .await
        .map_err(|_| io::Error::from(io::ErrorKind::TimedOut))??;
    set_options(&stream)?;
    Ok(stream)
}

/// Enables `TCP_NODELAY` and keepalive. Without keepalive, each half-open connection would leak a
/// file descriptor.
pub fn set_options(stream: &TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    sockopt::set_socket_keepalive(stream, true)?;
    sockopt::set_tcp_keepidle(stream, KEEPALIVE_IDLE)?;
    sockopt::set_tcp_keepintvl(stream, KEEPALIVE_INTERVAL)?;
    sockopt::set_tcp_keepcnt(stream, KEEPALIVE_PROBES)?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn both_ends_enable_tcp_keepalive() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("it is bound");
        let dialled = open_stream(address, KEEPALIVE_INTERVAL).await.expect("it is listened to");
        let (accepted, _) = listener.accept().await.expect("a connection");
        set_options(&accepted).expect("the system takes it");
        for stream in [dialled, accepted] {
            assert!(stream.nodelay().expect("it says"));
            assert!(sockopt::socket_keepalive(&stream).expect("it says"));
            assert_eq!(sockopt::tcp_keepidle(&stream).expect("it says"), KEEPALIVE_IDLE);
            assert_eq!(sockopt::tcp_keepintvl(&stream).expect("it says"), KEEPALIVE_INTERVAL);
            assert_eq!(sockopt::tcp_keepcnt(&stream).expect("it says"), KEEPALIVE_PROBES);
        }
    }

    #[tokio::test]
    async fn silent_and_refusing_addresses_do_not_hide_a_later_one() {
        let at = |ports: &[u16]| ports.iter().map(|port| ([127, 0, 0, 1], *port).into()).collect();
        let attempt = async |target: SocketAddr| match target.port() {
            1 => std::future::pending().await,
            2 => Err(io::ErrorKind::ConnectionRefused.into()),
            port => Ok(port),
        };
        let reached = timeout(KEEPALIVE_IDLE, first_success(at(&[1, 2, 3, 4]), attempt)).await;
        assert_eq!(reached.expect("the silent address is skipped").ok(), Some(3));
        let refused = first_success(at(&[2, 2]), attempt).await.expect_err("both refuse");
        assert_eq!(refused.kind(), io::ErrorKind::ConnectionRefused);
    }
}

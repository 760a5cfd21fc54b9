//! Flags, connection and errors that all client commands share.

use std::{path::PathBuf, sync::Arc, time::Duration};

use cartwheel_args::{duration_in, unknown_name};
use cartwheel_client::{
    CertificateProblem, Client, ClientConfig, ConnectError, ConnectOptions, ConnectionError, Error,
    Options, Refusal, Role, Tls,
    handshake::{HandshakeError, Refused},
    service::Directory,
};
use cartwheel_protocol::id::ClusterId;
use data_encoding::HEXLOWER_PERMISSIVE;

use crate::exit::{Exit, Failure};

/// The first node of `cartwheel dev`, and the default address of `cartwheel serve`.
pub(crate) const DEFAULT_NODE: &str = "127.0.0.1:7400";
/// All nodes of `cartwheel dev`, so that commands keep working while some of them are down.
const DEV_NODES: [&str; 5] =
    [DEFAULT_NODE, "127.0.0.1:7401", "127.0.0.1:7402", "127.0.0.1:7403", "127.0.0.1:7404"];
/// The longest wait for a handshake, so that a frozen node does not use up a long `--timeout`.
const MAX_HANDSHAKE: Duration = Duration::from_secs(5);
/// The environment variable that replaces `--node`.
pub(crate) const NODE_VARIABLE: &str = "CARTWHEEL_NODE";

/// Flags of every client command.
#[derive(clap::Args)]
pub(crate) struct Target {
    /// Comma-separated nodes to try, in order [default: 127.0.0.1:7400 to 7404, as in `dev`]
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',', value_parser = parse_address,
        env = NODE_VARIABLE, hide_env_values = true, help_heading = "Connection")]
    node: Vec<String>,
    /// Refuse nodes of any other cluster than this one, whose id `init` printed
    #[arg(long, value_name = "ID", value_parser = parse_cluster, help_heading = "Connection")]
    cluster: Option<ClusterId>,
    #[command(flatten)]
    pub(crate) certificate: Certificate,
    /// Timeout of each request
    #[arg(long, default_value = "5s", value_name = "DURATION",
        value_parser = duration_in("1ms", "10m"), help_heading = "Connection")]
    pub(crate) timeout: Duration,
    /// Print JSON
    #[arg(long)]
    pub(crate) json: bool,
}

/// The flag of every command that connects to nodes.
#[derive(clap::Args)]
pub(crate) struct Certificate {
    /// Directory with tls.crt, tls.key and ca.crt, if the cluster uses TLS [env: CARTWHEEL_TLS]
    // clap would refuse an empty variable, and hide where a value came from.
    #[arg(long, value_name = "DIR", help_heading = "Connection")]
    tls: Option<PathBuf>,
}

/// Checks that text has the form `HOST:PORT`.
pub(crate) fn parse_address(text: &str) -> Result<String, String> {
    let text = text.trim();
    match text.rsplit_once(':') {
        Some((host, port)) if !host.is_empty() && port.parse::<u16>().is_ok() => Ok(text.into()),
        Some(_) | None => Err(format!("expected HOST:PORT, such as {DEFAULT_NODE}")),
    }
}

fn parse_cluster(text: &str) -> Result<ClusterId, &'static str> {
    let id = u64::from_str_radix(text, 16).ok().filter(|_| text.len() == 16);
    id.map(ClusterId).ok_or("expected 16 hexadecimal digits")
}

impl Certificate {
    const VARIABLE: &str = "CARTWHEEL_TLS";

    /// Returns the directory that the environment names, if any.
    pub(crate) fn dir_from_env() -> Option<PathBuf> {
        std::env::var_os(Self::VARIABLE).filter(|dir| !dir.is_empty()).map(PathBuf::from)
    }

    /// Whether `--tls` names a certificate.
    pub(crate) fn is_explicit(&self) -> bool {
        self.tls.is_some()
    }

    /// Returns the flag or the variable that names the certificate.
    fn source(&self) -> &'static str {
        if self.is_explicit() { "--tls" } else { Self::VARIABLE }
    }

    /// Reads the certificate, and checks that it is valid now.
    pub(crate) fn read(&self) -> Result<Option<Tls>, Failure> {
        let Some(dir) = self.tls.clone().or_else(Self::dir_from_env) else { return Ok(None) };
        let source = self.source();
        let tls = Tls::read(&dir).map_err(|why| Failure::arguments(format!("{source}: {why}")))?;
        tls.check_validity().map_err(|why| Failure::crashed(format!("{source}: {why}")))?;
        Ok(Some(tls))
    }
}

/// Flags of the commands on keys.
#[derive(clap::Args)]
pub(crate) struct Quorum {
    /// Read quorum: replicas that must respond [default: the bucket's]
    #[arg(short = 'r', help_heading = "Consistency")]
    r: Option<u8>,
    /// Write quorum: replicas that must acknowledge [default: the bucket's]
    #[arg(short = 'w', help_heading = "Consistency")]
    w: Option<u8>,
    /// Use a strict quorum, in which fallback replicas do not count
    #[arg(long, help_heading = "Consistency")]
    strict: bool,
}

/// Flag of every command that takes a key.
#[derive(clap::Args)]
pub(crate) struct KeyFormat {
    /// Read and print keys in hexadecimal, for binary keys
    #[arg(long)]
    key_hex: bool,
}

impl KeyFormat {
    /// A key as it is printed. One that is no plain text is escaped.
    pub(crate) fn text(&self, key: &[u8]) -> String {
        match str::from_utf8(key) {
            _ if self.key_hex => HEXLOWER_PERMISSIVE.encode(key),
            Ok(text) if !text.contains(char::is_control) => text.to_owned(),
            Ok(_) | Err(_) => key.escape_ascii().to_string(),
        }
    }

    /// The bytes of a key as it was given.
    pub(crate) fn bytes(&self, key: &str) -> Result<Vec<u8>, Failure> {
        if !self.key_hex {
            return Ok(key.as_bytes().to_vec());
        }
        HEXLOWER_PERMISSIVE.decode(key.as_bytes()).map_err(|_| {
            let expected = "--key-hex expects pairs of hexadecimal digits, such as ff00";
            Failure::arguments(format!("invalid key '{key}': {expected}"))
        })
    }
}

impl Target {
    /// How to connect to nodes. A longer `--timeout` also allows a slower handshake.
    pub(crate) fn connecting(&self) -> Result<ConnectOptions, Failure> {
        let tls = self.certificate.read()?;
        let default = ConnectOptions::default();
        let handshake = (self.timeout / 5).clamp(default.handshake, MAX_HANDSHAKE);
        Ok(ConnectOptions { tls, cluster: self.cluster, handshake, ..default })
    }

    /// Connects to the first node that answers.
    pub(crate) async fn connect(&self) -> Result<Client, Failure> {
        let config = ClientConfig { connecting: self.connecting()?, ..ClientConfig::default() };
        let nodes = if self.node.is_empty() {
            DEV_NODES.map(String::from).into()
        } else {
            self.node.clone()
        };
        Client::open(nodes, config).await.map_err(|error| self.explain(&error))
    }

    /// Adds the remedy to the error of a connection.
    fn explain(&self, error: &ConnectError) -> Failure {
        let cause: &ConnectionError = match error {
            ConnectError::Dial(_, cause) => cause,
            ConnectError::NoLayout(_) => return Failure::crashed(error),
            ConnectError::TwoClusters(one, _, other, _) => {
                return Failure::arguments(format!(
                    "{error}; correct --node, or choose --cluster {one} or --cluster {other}"
                ));
            }
        };
        let source = self.certificate.source();
        Failure::crashed(match (cause.certificate_problem(), cause) {
            (Some(CertificateProblem::Expired), _) => {
                format!("{error}; renew it with `cartwheel cert`")
            }
            (Some(CertificateProblem::UnknownIssuer), _) => format!(
                "{error}; the node's certificate is not signed by a CA in the ca.crt of {source}"
            ),
            (Some(CertificateProblem::Refused), _) => {
                format!("{error}; the node refuses the tls.crt of {source}")
            }
            (
                None,
                ConnectionError::Insecure { .. }
                | ConnectionError::Handshake(HandshakeError::Refused(Refused::NeedsTls)),
            ) => format!("{error} (--tls DIR, or CARTWHEEL_TLS)"),
            (None, ConnectionError::Handshake(HandshakeError::Refused(_))) => error.to_string(),
            (None, _) => format!(
                "{error}; is a cluster running? Start one with `cartwheel dev`, or use --node"
            ),
        })
    }

    /// Connects for a command that vouches for data (I1), and fails on any [doubt](Self::doubt).
    pub(crate) async fn connect_to_vouch(&self) -> Result<Client, Failure> {
        let client = self.connect().await?;
        match self.doubt(&client).await? {
            Some(doubt) => Err(Failure::new(Exit::Unknown, format!("nothing was done: {doubt}"))),
            None => Ok(client),
        }
    }

    /// Returns why the client's cluster may be the wrong one: most addresses may belong to one that
    /// is down. It waits even for a slow address, and fails if that has another cluster.
    pub(crate) async fn doubt(&self, client: &Client) -> Result<Option<String>, Failure> {
        if self.cluster.is_some() || self.node.is_empty() {
            return Ok(None);
        }
        let Some(silent) = client.silent_majority().await.map_err(|why| self.explain(&why))? else {
            return Ok(None);
        };
        let cluster = ClusterId(layout_of(client)?.cluster);
        Ok(Some(format!(
            "cluster {cluster} may be the wrong one: {} are silent, and not its members; start \
             those nodes, correct --node, or confirm with --cluster {cluster}",
            silent.join(", ")
        )))
    }

    /// Like [`Self::connect_to_vouch`], but first refuses a client's certificate.
    pub(crate) async fn connect_as_admin(&self) -> Result<Client, Failure> {
        if self.certificate.read()?.is_some_and(|tls| tls.role() < Role::Admin) {
            return Err(failure(Error::Forbidden));
        }
        self.connect_to_vouch().await
    }

    /// The layout that the first node to answer knows.
    pub(crate) async fn directory(&self) -> Result<Arc<Directory>, Failure> {
        layout_of(&self.connect().await?)
    }

    /// The options of an operation in a bucket.
    pub(crate) fn options(&self, bucket: &str, quorum: &Quorum) -> Options {
        let options = Options::bucket(bucket).with_quorums(quorum.r, quorum.w);
        let options = options.with_timeout(self.timeout);
        if quorum.strict { options.strict() } else { options }
    }
}

fn layout_of(client: &Client) -> Result<Arc<Directory>, Failure> {
    client.directory().ok_or_else(|| Failure::crashed("the node has no layout yet"))
}

/// The failure for an error of the client library: a refusal has failed, an unknown outcome is
/// unknown, and an unreachable cluster is a crash.
pub(crate) fn failure(error: Error) -> Failure {
    let exit = match &error {
        Error::Unknown(_) => Exit::Unknown,
        Error::CorruptContext | Error::BucketName(_) | Error::Invalid(_) => Exit::BadArguments,
        Error::Forbidden
        | Error::Refused(_)
        | Error::Unavailable { .. }
        | Error::BadValue(_)
        | Error::Contended => Exit::Failed,
        Error::Unreachable(_) | Error::Unexpected(_) | _ => Exit::Crashed,
    };
    if matches!(error, Error::Unavailable { .. } | Error::Unknown(_)) {
        return Failure::new(exit, format!("{error} (see `cartwheel status`)"));
    }
    Failure::new(exit, error)
}

/// Like [`failure`], but suggests a name if the bucket does not exist.
pub(crate) fn failure_in(client: &Client, bucket: &str, error: Error) -> Failure {
    let directory = client.directory().filter(|directory| directory.bucket(bucket).is_none());
    match directory {
        Some(directory) if error == Error::Refused(Refusal::UnknownBucket) => {
            Failure::new(Exit::Failed, no_bucket(&directory, bucket))
        }
        Some(_) | None => failure(error),
    }
}

/// The failure for a bucket that does not exist.
pub(crate) fn no_bucket(directory: &Directory, name: &str) -> Failure {
    let names: Vec<&str> = directory.buckets().map(|bucket| bucket.name.as_str()).collect();
    Failure::arguments(unknown_name("bucket", name, &names))
}

/// Runs a client command to its end.
pub(crate) fn block_on<T>(work: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.map_err(Failure::crashed)?.block_on(work)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_nodes_of_dev_are_the_default() {
        assert!(DEV_NODES.into_iter().eq((7400..=7404).map(|port| format!("127.0.0.1:{port}"))));
    }

    #[test]
    fn missed_quorum_points_to_status() {
        let message = failure(Error::Unavailable { have: 1, need: 2 }).message;
        assert!(message.ends_with("in time (see `cartwheel status`)"), "{message}");
    }

    #[test]
    fn a_key_is_its_text_or_in_hexadecimal() {
        let text = KeyFormat { key_hex: false };
        let hex = KeyFormat { key_hex: true };
        assert_eq!(text.bytes("ff00").ok(), Some(b"ff00".to_vec()));
        assert_eq!(hex.bytes("fF00").ok(), Some(vec![0xff, 0]));
        for wrong in ["f", "fg", "ff 0", "ÿÿ"] {
            let refused = hex.bytes(wrong).expect_err(wrong);
            assert!(refused.exit == Exit::BadArguments && refused.message.contains(wrong));
        }
    }
}

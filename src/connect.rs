//! Flags, connection and errors that all client commands share.

use std::{path::PathBuf, sync::Arc, time::Duration};

use cartwheel_client::{Client, ClientConfig, Connecting, Error, Options, Tls, service::Directory};

use crate::exit::{Exit, Failure};

/// The default node: the first one of `cartwheel dev`.
pub(crate) const DEFAULT_NODE: &str = "127.0.0.1:7400";

/// The longest time that a command may be told to wait, in seconds: a month.
pub(crate) const MAX_WAIT_S: u64 = 31 * 24 * 3_600;

/// Flags of every client command.
#[derive(clap::Args)]
pub(crate) struct Target {
    /// A node of the cluster, HOST:PORT; may be repeated
    #[arg(long, default_value = DEFAULT_NODE, value_name = "HOST:PORT")]
    pub(crate) node: Vec<String>,
    #[command(flatten)]
    pub(crate) certificate: Certificate,
    /// How long to wait for an answer once connected, in milliseconds
    #[arg(long, default_value_t = 5_000, value_name = "MS",
        value_parser = clap::value_parser!(u64).range(1..=600_000))]
    pub(crate) timeout: u64,
    /// Print JSON
    #[arg(long)]
    pub(crate) json: bool,
}

/// The flag of every command that connects to nodes.
#[derive(clap::Args)]
pub(crate) struct Certificate {
    /// A folder with tls.crt, tls.key and ca.crt, if the nodes have certificates
    #[arg(long, value_name = "DIR", env = "CARTWHEEL_TLS", hide_env_values = true)]
    tls: Option<PathBuf>,
}

impl Certificate {
    /// Reads the certificate.
    pub(crate) fn read(&self) -> Result<Option<Tls>, Failure> {
        let read = self.tls.as_deref().map(Tls::read).transpose();
        read.map_err(|error| Failure::arguments(format!("--tls: {error}")))
    }
}

/// Flags of the commands on keys.
#[derive(clap::Args)]
pub(crate) struct Quorum {
    /// How many nodes must answer a read [default: the bucket's]
    #[arg(short = 'r', value_name = "NODES")]
    r: Option<u8>,
    /// How many slots must hold a write [default: the bucket's]
    #[arg(short = 'w', value_name = "SLOTS")]
    w: Option<u8>,
    /// Count owners only
    #[arg(long)]
    strict: bool,
}

/// Flag of every command that takes a key.
#[derive(clap::Args)]
pub(crate) struct KeyFormat {
    /// Keys are given and listed in hexadecimal digits: for keys that are no plain text
    #[arg(long)]
    key_hex: bool,
}

impl KeyFormat {
    /// A key as it is printed. One that is no plain text is escaped.
    pub(crate) fn text(&self, key: &[u8]) -> String {
        match str::from_utf8(key) {
            _ if self.key_hex => key.iter().map(|byte| format!("{byte:02x}")).collect(),
            Ok(text) if !text.contains(char::is_control) => text.to_owned(),
            Ok(_) | Err(_) => key.escape_ascii().to_string(),
        }
    }

    /// The bytes of a key as it was given.
    pub(crate) fn bytes(&self, key: &str) -> Result<Vec<u8>, Failure> {
        if !self.key_hex {
            return Ok(key.as_bytes().to_vec());
        }
        let digits: Option<Vec<u8>> =
            key.chars().map(|digit| digit.to_digit(16).map(|digit| digit as u8)).collect();
        let pairs = digits.filter(|digits| digits.len().is_multiple_of(2));
        let bytes = |digits: Vec<u8>| digits.chunks(2).map(|pair| pair[0] << 4 | pair[1]).collect();
        pairs.map(bytes).ok_or_else(|| {
            let allowed = "with --key-hex allowed are pairs of hexadecimal digits, such as ff00";
            Failure::arguments(format!("the key is {key}; {allowed}"))
        })
    }
}

impl Target {
    /// The timeout of each question; for `quiet` that of the whole wait.
    pub(crate) fn within(&self) -> Duration {
        Duration::from_millis(self.timeout)
    }

    /// How to connect to nodes.
    pub(crate) fn connecting(&self) -> Result<Connecting, Failure> {
        Ok(Connecting { tls: self.certificate.read()?, ..Connecting::default() })
    }

    /// Connects to the first node that answers.
    pub(crate) async fn connect(&self) -> Result<Client, Failure> {
        let config = ClientConfig { connecting: self.connecting()?, ..ClientConfig::default() };
        Client::connect_with(self.node.iter().cloned(), config).await.map_err(|error| {
            if error.to_string().contains("TLS") {
                return Failure::crashed(format!("{error} (--tls DIR, or CARTWHEEL_TLS)"));
            }
            let hint = "is a cluster running? `cartwheel dev` starts one";
            Failure::crashed(format!("no answer, {hint}: {error}"))
        })
    }

    /// The layout that the first node to answer knows.
    pub(crate) async fn directory(&self) -> Result<Arc<Directory>, Failure> {
        let client = self.connect().await?;
        client.directory().ok_or_else(|| Failure::crashed("the node has no layout yet"))
    }

    /// The options of an operation in a bucket.
    pub(crate) fn options(&self, bucket: &str, quorum: &Quorum) -> Options {
        let options = Options::bucket(bucket).with_quorums(quorum.r, quorum.w);
        let options = options.within(self.within());
        if quorum.strict { options.strict() } else { options }
    }
}

/// The failure for an error of the client library: a refusal has failed, an unknown outcome is
/// unknown, and an unreachable cluster is a crash.
pub(crate) fn failure(error: Error) -> Failure {
    let exit = match &error {
        Error::Unknown(_) => Exit::Unknown,
        Error::DamagedContext | Error::BucketName(_) => Exit::BadArguments,
        Error::Forbidden | Error::Refused(_) | Error::Unavailable { .. } | Error::BadValue(_) => {
            Exit::Failed
        }
        Error::Unreachable(_) | Error::Unexpected(_) => Exit::Crashed,
    };
    Failure::new(exit, error)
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

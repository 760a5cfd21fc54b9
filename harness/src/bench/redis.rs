//! Redis for `--against-peers`, as three processes that fsync every write.

use std::{
    cell::RefCell,
    net::SocketAddr,
    path::{Path, PathBuf},
};

use anyhow::ensure;
use cartwheel_client::ports::reserve;
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
    net::TcpStream,
};

use crate::cluster::process::NodeProcess;

/// The number of Redis processes.
const NODES: usize = 3;

/// A Redis primary with two replicas. All append to a file that is synced at every write, and a put
/// waits for one replica.
pub(super) struct Redis {
    pub(super) processes: Vec<NodeProcess>,
    primary: SocketAddr,
    idle: RefCell<Vec<BufReader<TcpStream>>>,
}

/// Finds a binary on the `PATH`.
pub(super) fn find_on_path(name: &str) -> Option<PathBuf> {
    let dirs = std::env::var_os("PATH")?;
    std::env::split_paths(&dirs).map(|dir| dir.join(name)).find(|path| path.is_file())
}

fn free_addresses(count: usize) -> std::io::Result<Vec<SocketAddr>> {
    let reserved: std::io::Result<Vec<_>> = (0..count).map(|_| reserve()).collect();
    Ok(reserved?.into_iter().map(|(address, _)| address).collect())
}

/// Starts a process whose arguments are these words, followed by its data directory.
fn start(binary: &Path, name: String, words: &str, dir: &Path) -> anyhow::Result<NodeProcess> {
    let data = dir.join(&name);
    std::fs::create_dir_all(&data)?;
    let words = words.split_whitespace().map(str::to_owned).chain([data.display().to_string()]);
    let mut process = NodeProcess::new(name, binary, words.collect(), data.with_extension("log"));
    process.start()?;
    Ok(process)
}

impl Redis {
    pub(super) fn start(binary: &Path, dir: &Path) -> anyhow::Result<Self> {
        let addresses = free_addresses(NODES)?;
        let primary = addresses[0];
        let server = |at: usize| {
            let follows = (at > 0).then(|| format!("--replicaof 127.0.0.1 {}", primary.port()));
            let port = addresses[at].port();
            let follows = follows.unwrap_or_default();
            let words = format!(
                "--bind 127.0.0.1 --port {port} --appendonly yes --appendfsync always \
                 --save 86400 1 --repl-diskless-sync-delay 0 {follows} --dir"
            );
            start(binary, format!("redis-{at}"), &words, dir)
        };
        let processes = (0..NODES).map(server).collect::<anyhow::Result<_>>()?;
        Ok(Self { processes, primary, idle: RefCell::default() })
    }

    pub(super) async fn put(&self, key: u64, value: &[u8]) -> anyhow::Result<()> {
        let idle = self.idle.borrow_mut().pop();
        let mut stream = match idle {
            Some(stream) => stream,
            None => {
                let stream = TcpStream::connect(self.primary).await?;
                stream.set_nodelay(true)?;
                BufReader::new(stream)
            }
        };
        let key = format!("key-{key}");
        let set = format!("*3\r\n$3\r\nSET\r\n${}\r\n{key}\r\n${}\r\n", key.len(), value.len());
        stream.write_all(&[set.as_bytes(), value, b"\r\nWAIT 1 5000\r\n"].concat()).await?;
        let mut answers = String::new();
        stream.read_line(&mut answers).await?;
        stream.read_line(&mut answers).await?;
        ensure!(["+OK\r\n:1\r\n", "+OK\r\n:2\r\n"].contains(&&*answers), "Redis says {answers:?}");
        self.idle.borrow_mut().push(stream);
        Ok(())
    }
}

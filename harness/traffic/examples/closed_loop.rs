//! A closed loop of raw requests, with which `tests/system/performance/carts` loads both Redis and
//! Cartwheel's HTTP ports. It does as little as possible, because it shares the servers' cores.
//!
//! The request is read from standard input. In it, `<cart>` stands for the number of a random cart,
//! `<padded-cart>` for that number in twelve digits, `<id>` for a new UUID, and `<raw-id>` for its
//! 16 bytes. The output is the number of requests, the seconds they took, and their p99 in
//! milliseconds.

use std::{
    cell::RefCell,
    io::{self, Write as _},
    time::{Duration, Instant},
};

use anyhow::{Context as _, bail, ensure};
use cartwheel_environment::rng::Rng;
use cartwheel_traffic::load::Measured;
use clap::{Parser, ValueEnum};
use futures::future::try_join_all;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    time::timeout,
};
use uuid::Uuid;

/// How long the last responses may take.
const GRACE: Duration = Duration::from_secs(30);

#[derive(Parser)]
struct Args {
    protocol: Protocol,
    /// Ports on loopback, over which the connections are spread
    #[arg(required = true)]
    ports: Vec<u16>,
    #[arg(long)]
    clients: u64,
    #[arg(long)]
    seconds: u64,
    #[arg(long)]
    carts: u64,
    #[arg(long)]
    seed: u64,
}

#[derive(Clone, Copy, ValueEnum)]
enum Protocol {
    /// A request whose response is a success, and not an empty cart.
    Http,
    /// An `HSET` of a new field, and a `WAIT` that one or two replicas satisfy.
    Redis,
}

impl Protocol {
    /// Returns whether a response is complete, and fails if it is not the expected one.
    fn is_complete(self, response: &[u8]) -> anyhow::Result<bool> {
        let is_success = match self {
            Self::Redis if response.len() < b":1\r\n:1\r\n".len() => return Ok(false),
            Self::Redis => matches!(response, b":1\r\n:1\r\n" | b":1\r\n:2\r\n"),
            Self::Http => {
                let end = response.windows(4).position(|bytes| bytes == b"\r\n\r\n");
                let Some(end) = end else { return Ok(false) };
                let head = str::from_utf8(&response[..end])?;
                let body = &response[end + 4..];
                let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
                if body.len() < length.context("a response has no length")?.parse()? {
                    return Ok(false);
                }
                head.starts_with("HTTP/1.1 20") && !body.starts_with(br#"{"items":[]"#)
            }
        };
        ensure!(is_success, "the response was {}", response.escape_ascii());
        Ok(true)
    }
}

/// Writes the request for a cart. `parts` is the template, split into text and placeholders.
fn write_request(request: &mut Vec<u8>, parts: &[&str], cart: u64) -> io::Result<()> {
    for part in parts {
        match *part {
            "cart" => write!(request, "{cart}")?,
            "padded-cart" => write!(request, "{cart:012}")?,
            "id" => write!(request, "{}", Uuid::now_v7())?,
            "raw-id" => request.extend(Uuid::now_v7().as_bytes()),
            text => request.extend(text.as_bytes()),
        }
    }
    Ok(())
}

/// Sends one request after another on one connection, until `end`.
async fn run_client(
    args: &Args,
    parts: &[&str],
    number: u64,
    end: Instant,
    measured: &RefCell<Measured>,
) -> anyhow::Result<()> {
    let port = args.ports[number as usize % args.ports.len()];
    let mut stream = TcpStream::connect(("127.0.0.1", port)).await?;
    stream.set_nodelay(true)?;
    let mut rng = Rng::of(args.seed, number);
    let mut request = Vec::new();
    let mut response = Vec::with_capacity(64 << 10);

    let mut sent = Instant::now();
    while sent < end {
        request.clear();
        write_request(&mut request, parts, rng.below(args.carts))?;
        stream.write_all(&request).await?;

        response.clear();
        while !args.protocol.is_complete(&response)? {
            if stream.read_buf(&mut response).await? == 0 {
                bail!("port {port} has closed a connection");
            }
        }
        let received = Instant::now();
        measured.borrow_mut().record(received - sent, &Ok(()));
        sent = received;
    }
    Ok(())
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> anyhow::Result<()> {
    let args = Args::parse();
    let template = io::read_to_string(io::stdin())?;
    let parts: Vec<&str> = template.split(['<', '>']).collect();

    let time = Duration::from_secs(args.seconds);
    let began = Instant::now();
    let measured = RefCell::new(Measured::new(time));
    let clients = (0..args.clients).map(|n| run_client(&args, &parts, n, began + time, &measured));
    timeout(time + GRACE, try_join_all(clients)).await.context("a response is missing")??;

    let measured = measured.into_inner();
    let p99_ms = measured.quantile_ms(0.99).context("no request was made")?;
    let seconds = began.elapsed().as_secs_f64();
    Ok(writeln!(io::stdout(), "{} {seconds} {p99_ms}", measured.latencies.len())?)
}

//! Forwards the bytes of one connection, subject to the state of its two links.

use std::{io, time::Duration};

use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{
        TcpStream,
        tcp::{OwnedReadHalf, OwnedWriteHalf},
    },
    sync::mpsc,
    time::{Instant, sleep, sleep_until},
};

use crate::proxy::links::LinkView;

/// The number of bytes that are read at once.
const CHUNK: usize = 16 << 10;
/// The number of chunks of one direction that may be in progress.
const MAX_IN_FLIGHT: usize = 64;

/// Bytes in progress; none at the end of the stream.
struct Chunk {
    arrives: Instant,
    bytes: Vec<u8>,
}

/// Makes the end of a connection an error for its other end, rather than an orderly end.
pub(super) fn reset(stream: &TcpStream) {
    // If this cannot be set, the connection is closed in the orderly way.
    let _ = stream.set_zero_linger();
}

/// Carries bytes between the dialer and the node until both ends are done, or one fails. `hello`
/// was read already. A direction without a view is sound.
pub(super) async fn both_ways(
    dialer: TcpStream,
    node: TcpStream,
    hello: Vec<u8>,
    there: Option<LinkView>,
    back: Option<LinkView>,
) {
    for stream in [&dialer, &node] {
        // Without it the connection is slower, and nothing else.
        let _ = stream.set_nodelay(true);
    }
    let lost_there = lost(there.clone());
    let lost_back = lost(back.clone());
    let (from_dialer, to_dialer) = dialer.into_split();
    let (from_node, to_node) = node.into_split();
    let carried = async {
        // An orderly end is passed on in its direction alone; an error ends both.
        tokio::try_join!(
            carry(from_dialer, to_node, hello, there),
            carry(from_node, to_dialer, Vec::new(), back),
        )
    };
    tokio::select! {
        // Dropping the halves closes both connections. An end that still sends gets a reset.
        _ = carried => {}
        () = lost_there => {}
        () = lost_back => {}
    }
}

/// Waits until the link loses its connections.
async fn lost(view: Option<LinkView>) {
    match view {
        Some(mut view) => {
            let losses = view.now().losses;
            view.until(|state| state.losses > losses).await;
        }
        None => std::future::pending().await,
    }
}

/// Carries one direction to its orderly end.
async fn carry(
    mut from: OwnedReadHalf,
    mut to: OwnedWriteHalf,
    first: Vec<u8>,
    mut view: Option<LinkView>,
) -> io::Result<()> {
    let (chunks, mut arriving) = mpsc::channel::<Chunk>(MAX_IN_FLIGHT);
    let reader = {
        let mut view = view.clone();
        async move {
            let mut bytes = first;
            loop {
                if bytes.is_empty() {
                    bytes.reserve(CHUNK);
                    from.read_buf(&mut bytes).await?;
                }
                let trip = depart(&mut view, bytes.len()).await;
                let ended = bytes.is_empty();
                let chunk = Chunk { arrives: trip.arrives, bytes: std::mem::take(&mut bytes) };
                if chunks.send(chunk).await.is_err() || ended {
                    return Ok(());
                }
                // A timer takes a millisecond even for no time at all: 16 MiB a second at most.
                if !trip.busy.is_zero() {
                    sleep(trip.busy).await;
                }
            }
        }
    };
    let writer = async move {
        while let Some(Chunk { arrives, bytes }) = arriving.recv().await {
            if arrives > Instant::now() {
                sleep_until(arrives).await;
            }
            if let Some(view) = &mut view {
                view.until(|state| !state.cut).await;
            }
            if bytes.is_empty() {
                return to.shutdown().await;
            }
            to.write_all(&bytes).await?;
        }
        Ok(())
    };
    tokio::try_join!(reader, writer).map(|_| ())
}

/// The passage of one chunk over a link.
struct Trip {
    arrives: Instant,
    /// The time in which the link takes no further bytes.
    busy: Duration,
}

/// Waits until the link takes bytes, and sends this number of them on their way.
async fn depart(view: &mut Option<LinkView>, bytes: usize) -> Trip {
    let Some(view) = view else { return Trip { arrives: Instant::now(), busy: Duration::ZERO } };
    let state = view.until(|state| !state.cut).await;
    let seconds = |rate: u64| bytes as f64 / rate.max(1) as f64;
    let busy =
        state.bytes_per_s.map_or(Duration::ZERO, |rate| Duration::from_secs_f64(seconds(rate)));
    Trip { arrives: Instant::now() + state.latency + state.delay + busy, busy }
}

//! A pool of memory for transfers whose pace a client controls: uploads and responses (rule O4).
//!
//! No caller has a quota, so one alone may use the whole pool. When the pool is exhausted, stalled
//! transfers are evicted, first those of the caller that claims the most. Callers are told apart by
//! their addresses, because applications share a token and pods a certificate.

use std::{
    cmp::Reverse,
    collections::BTreeMap,
    net::{IpAddr, Ipv6Addr},
    pin::pin,
    sync::Arc,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::timeout,
};
pub use tokio_util::sync::CancellationToken;

/// An upload of this size needs no claim, so that stalled clients cannot block small requests. The
/// connection limit bounds their total.
pub const SMALL_BYTES: usize = 16 << 10;
/// The time without progress after which a transfer has stalled.
pub const GRACE: Duration = Duration::from_secs(2);
/// An upload makes progress with each of so many equal parts, so a trickle counts as a stall.
const STEPS: usize = 8;
/// So many bytes also count as progress if only the upload's own source waits for its memory,
/// because a proxy's slow clients would otherwise evict each other.
const TRICKLE_BYTES: usize = 16 << 10;

/// The origin of a connection: an IPv4 address or an IPv6 /64, all of which one host may use.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct Source(IpAddr);

impl From<IpAddr> for Source {
    fn from(address: IpAddr) -> Self {
        Self(match address.to_canonical() {
            IpAddr::V4(address) => address.into(),
            IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
        })
    }
}

/// The connection of an HTTP request, as an extension of the request.
#[derive(Clone, Debug)]
pub struct Caller {
    /// Its origin.
    pub source: Source,
    /// Closes it.
    pub disconnect: CancellationToken,
}

/// A number of bytes, and the transfers that hold or await them.
#[derive(Debug)]
pub struct Pool {
    /// One permit per byte.
    free: Arc<Semaphore>,
    bytes: usize,
    grace: Duration,
    transfers: Mutex<Transfers>,
}

/// The memory of one transfer, which is free again when this is dropped.
#[derive(Debug)]
pub struct Claim {
    pool: Arc<Pool>,
    id: u64,
    bytes: usize,
    /// The number of received bytes that counts as the next progress.
    due_bytes: usize,
    /// The number that counts as the next trickle.
    trickle_due_bytes: usize,
    evicted: CancellationToken,
}

/// The error of an upload that was evicted.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
#[error("uploads from this address have stalled, and others need their memory")]
pub struct Evicted;

#[derive(Debug, Default)]
struct Transfers {
    next_id: u64,
    /// The transfers that have their memory.
    holding: BTreeMap<u64, Transfer>,
    waiting: BTreeMap<u64, Transfer>,
}

#[derive(Debug)]
struct Transfer {
    source: Source,
    permits: usize,
    held: Option<OwnedSemaphorePermit>,
    /// The time of its last progress; `None` once it does not depend on its client any more.
    progressed_at: Option<Instant>,
    /// The time at which [`TRICKLE_BYTES`] last arrived.
    trickled_at: Option<Instant>,
    evicted: CancellationToken,
}

impl Pool {
    /// Creates a pool of `bytes`, in which a transfer stalls after `grace`.
    pub fn new(bytes: usize, grace: Duration) -> Arc<Self> {
        let free = Arc::new(Semaphore::new(bytes));
        Arc::new(Self { free, bytes, grace, transfers: Mutex::default() })
    }

    /// Waits for `bytes` that no client can hold up, and that are therefore never evicted.
    pub async fn acquire(&self, bytes: usize) -> OwnedSemaphorePermit {
        let permit = self.free.clone().acquire_many_owned(self.permits(bytes)).await;
        permit.expect("the semaphore is never closed")
    }

    /// Waits in turn for the memory of an upload, and evicts stalled uploads meanwhile.
    ///
    /// # Errors
    /// Returns [`Evicted`] if it has waited in a long queue behind stalls from its own source.
    pub async fn claim_upload(
        self: Arc<Self>,
        source: Source,
        bytes: usize,
    ) -> Result<Claim, Evicted> {
        let evicted = CancellationToken::new();
        let claim = self.enqueue(source, bytes, evicted.clone());
        let mut acquiring = pin!(evicted.run_until_cancelled(self.acquire(bytes)));
        let held = loop {
            match timeout(self.grace / 8, &mut acquiring).await {
                Ok(held) => break held.ok_or(Evicted)?,
                Err(_) => self.evict_uploads(source, bytes),
            }
        };
        self.transfers.lock().grant(claim.id, held);
        Ok(claim)
    }

    /// Claims the memory of a response without waiting. If none is free, takes that of stalled
    /// responses whose sources claim more than `caller` would, and closes their connections.
    pub fn claim_response(self: &Arc<Self>, caller: &Caller, bytes: usize) -> Option<Claim> {
        let claim = self.enqueue(caller.source, bytes, caller.disconnect.clone());
        let permits = self.permits(bytes);
        let free = self.free.clone().try_acquire_many_owned(permits).ok();
        let held = free.or_else(|| self.displace_responses(caller.source, permits as usize))?;
        self.transfers.lock().grant(claim.id, held);
        Some(claim)
    }

    /// Returns the permits for `bytes`. A transfer that exceeds the pool must still be possible.
    fn permits(&self, bytes: usize) -> u32 {
        u32::try_from(bytes.min(self.bytes / 2)).unwrap_or(u32::MAX)
    }

    fn enqueue(
        self: &Arc<Self>,
        source: Source,
        bytes: usize,
        evicted: CancellationToken,
    ) -> Claim {
        let transfer = Transfer {
            source,
            permits: self.permits(bytes) as usize,
            held: None,
            progressed_at: Some(Instant::now()),
            trickled_at: None,
            evicted: evicted.clone(),
        };
        let mut transfers = self.transfers.lock();
        let id = transfers.next_id;
        transfers.next_id += 1;
        transfers.waiting.insert(id, transfer);
        Claim {
            pool: self.clone(),
            id,
            bytes,
            due_bytes: bytes / STEPS,
            trickle_due_bytes: TRICKLE_BYTES,
            evicted,
        }
    }

    /// Evicts stalled uploads that hold `bytes`, for one of `source`. Those of their sources'
    /// uploads that have waited for long, and are too far back to be next, go too: each could stall
    /// in its turn.
    fn evict_uploads(&self, source: Source, bytes: usize) {
        let transfers = self.transfers.lock();
        let has_stalled = |upload: &Transfer| {
            let trickles = upload.trickled_at.is_some_and(|at| at.elapsed() < self.grace);
            upload.has_stalled(self.grace) && !(trickles && upload.source == source)
        };
        for id in transfers.victims(self.permits(bytes) as usize, has_stalled, None) {
            let victim = &transfers.holding[&id];
            let mut queued_bytes = 0;
            for queued in transfers.waiting.values() {
                queued_bytes += queued.permits;
                let is_far_back = queued_bytes > self.bytes;
                if is_far_back
                    && queued.source == victim.source
                    && queued.has_stalled(self.grace / 2)
                {
                    queued.evicted.cancel();
                }
            }
            victim.evicted.cancel();
        }
    }

    /// Hands the memory of stalled responses to `source` directly, because their clients could
    /// claim it again before a retry. A quarter of the grace period counts as a stall here, or a
    /// client could keep the pool by renewing its requests.
    fn displace_responses(&self, source: Source, permits: usize) -> Option<OwnedSemaphorePermit> {
        let mut transfers = self.transfers.lock();
        let has_stalled = |response: &Transfer| response.has_stalled(self.grace / 4);
        let victims = transfers.victims(permits, has_stalled, Some(source));
        if victims.iter().map(|id| transfers.holding[id].permits).sum::<usize>() < permits {
            return None;
        }
        let taken = victims.iter().filter_map(|id| {
            let victim = transfers.holding.remove(id)?;
            victim.evicted.cancel();
            victim.held
        });
        let mut all = taken.reduce(|mut all, held| {
            all.merge(held);
            all
        })?;
        all.split(permits)
    }
}

impl Claim {
    /// Records that `bytes` of an upload have arrived in all.
    pub fn received(&mut self, bytes: usize) {
        if bytes >= self.due_bytes {
            self.due_bytes = bytes + self.bytes / STEPS;
            self.update(|upload| upload.progressed_at = Some(Instant::now()));
        }
        if bytes >= self.trickle_due_bytes {
            self.trickle_due_bytes = bytes + TRICKLE_BYTES;
            self.update(|upload| upload.trickled_at = Some(Instant::now()));
        }
    }

    /// Records that an upload is complete. It keeps its memory, and cannot stall any more.
    pub fn complete(&self) {
        self.update(|upload| upload.progressed_at = None);
    }

    /// Returns a future that is ready once the upload is evicted. It must then drop its claim.
    pub fn evicted(&self) -> impl Future<Output = Evicted> + Send + use<> {
        let evicted = self.evicted.clone();
        async move {
            evicted.cancelled().await;
            Evicted
        }
    }

    fn update(&self, change: impl FnOnce(&mut Transfer)) {
        if let Some(transfer) = self.pool.transfers.lock().holding.get_mut(&self.id) {
            change(transfer);
        }
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        let mut transfers = self.pool.transfers.lock();
        transfers.waiting.remove(&self.id);
        transfers.holding.remove(&self.id);
    }
}

impl Transfers {
    fn grant(&mut self, id: u64, held: OwnedSemaphorePermit) {
        let waiting = self.waiting.remove(&id).expect("a claim waits until it is granted");
        let progressed_at = Some(Instant::now());
        self.holding.insert(id, Transfer { held: Some(held), progressed_at, ..waiting });
    }

    /// Returns the stalled transfers that must go to free `bytes`, or all if they hold less.
    /// With `rival`, spares the sources that claim no more than it does.
    fn victims(
        &self,
        bytes: usize,
        has_stalled: impl Fn(&Transfer) -> bool,
        rival: Option<Source>,
    ) -> Vec<u64> {
        let stalled = self.holding.iter().filter(|(_, transfer)| has_stalled(transfer));
        let mut stalled: Vec<_> = stalled.collect();
        if stalled.is_empty() {
            return Vec::new();
        }

        let mut claimed = BTreeMap::<Source, usize>::new();
        for transfer in self.holding.values().chain(self.waiting.values()) {
            *claimed.entry(transfer.source).or_default() += transfer.permits;
        }
        if let Some(rival) = rival {
            stalled.retain(|(_, transfer)| claimed[&transfer.source] > claimed[&rival]);
        }
        stalled.sort_by_key(|(_, transfer)| Reverse(claimed[&transfer.source]));

        let mut victims = Vec::new();
        let mut freed = 0;
        for (id, transfer) in stalled {
            if freed >= bytes {
                break;
            }
            freed += transfer.permits;
            victims.push(*id);
        }
        victims
    }
}

impl Transfer {
    fn has_stalled(&self, grace: Duration) -> bool {
        self.progressed_at.is_some_and(|at| at.elapsed() >= grace)
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    const BYTES: usize = 800;
    /// A grace period that only [`age`] lets expire.
    const LONG: Duration = Duration::from_secs(60);

    fn host(number: u8) -> Source {
        IpAddr::from([10, 0, 0, number]).into()
    }

    fn upload(pool: &Arc<Pool>, from: u8) -> Claim {
        let claimed = pool.clone().claim_upload(host(from), BYTES).now_or_never();
        claimed.expect("it fits").expect("it is not evicted")
    }

    fn age(pool: &Pool) {
        let Transfers { holding, waiting, .. } = &mut *pool.transfers.lock();
        for transfer in holding.values_mut().chain(waiting.values_mut()) {
            transfer.progressed_at = transfer.progressed_at.map(|at| at - LONG);
        }
    }

    fn evicted<const N: usize>(claims: &[Claim; N]) -> [bool; N] {
        claims.each_ref().map(|claim| claim.evicted.is_cancelled())
    }

    #[tokio::test]
    async fn only_a_stalled_upload_of_the_largest_holder_is_evicted() {
        let pool = Pool::new(5 * BYTES, LONG);
        let mut claims = [1, 2, 2, 2, 2].map(|from| upload(&pool, from));
        pool.evict_uploads(host(1), BYTES);
        assert_eq!(evicted(&claims), [false; 5]);

        age(&pool);
        claims[1].complete();
        claims[2].received(BYTES / STEPS);
        claims[3].received(BYTES / STEPS - 1);
        pool.evict_uploads(host(1), BYTES);
        assert_eq!(evicted(&claims), [false, false, false, true, false]);
    }

    #[tokio::test]
    async fn slow_upload_yields_to_another_source_but_not_to_its_own() {
        let bytes = 1 << 20;
        let pool = Pool::new(2 * bytes, LONG);
        let claim = async || pool.clone().claim_upload(host(1), bytes).await.expect("it fits");
        let mut claims = [claim().await, claim().await];
        age(&pool);
        claims[0].received(TRICKLE_BYTES);
        claims[1].received(TRICKLE_BYTES - 1);
        pool.evict_uploads(host(1), bytes);
        assert_eq!(evicted(&claims), [false, true]);
        pool.evict_uploads(host(2), bytes);
        assert_eq!(evicted(&claims), [true, true]);
    }

    #[tokio::test]
    async fn queue_of_a_source_that_stalls_does_not_delay_other_uploads() {
        let pool = Pool::new(2 * BYTES, LONG);
        let stalled = [1, 1].map(|from| upload(&pool, from));
        let wait = |from| {
            let mut waiting = pool.clone().claim_upload(host(from), BYTES).boxed();
            assert!((&mut waiting).now_or_never().is_none());
            waiting
        };
        let [first, second, far_back, of_other_host] = [1, 1, 1, 2].map(wait);
        age(&pool);
        let recent = wait(1);

        pool.evict_uploads(host(1), BYTES);
        assert_eq!(far_back.await.err(), Some(Evicted));
        assert_eq!(evicted(&stalled), [true, false]);
        drop(stalled);
        for spared in [first, second, of_other_host, recent] {
            assert!(spared.await.is_ok());
        }
        assert_eq!(pool.free.available_permits(), 2 * BYTES);
    }

    #[test]
    fn response_takes_the_memory_of_a_stalled_one_from_a_larger_holder() {
        let pool = Pool::new(3 * BYTES, LONG);
        let respond = |to| {
            let caller = Caller { source: host(to), disconnect: CancellationToken::new() };
            pool.claim_response(&caller, BYTES)
        };
        let unread = [1; 3].map(|to| respond(to).expect("a lone caller may use the whole pool"));
        assert!(respond(2).is_none(), "none has stalled");

        age(&pool);
        assert!(respond(1).is_none());
        let _served = respond(2).expect("it displaces one");
        assert!(respond(2).is_none(), "both would claim the same");
        assert_eq!(evicted(&unread), [true, false, false]);
        drop(unread);
        assert_eq!(pool.free.available_permits(), 2 * BYTES);
    }
}

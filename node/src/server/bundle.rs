//! The reads of one [bundle](cartwheel_rpc::bundle), carried out side by side.

use std::{pin::pin, time::Duration};

use cartwheel_rpc::{bundle::BundleAnswers, codec::Answer, service::RequestError};
use futures::{
    FutureExt, StreamExt,
    stream::{self, FuturesUnordered},
};
use tokio::time::sleep;

use crate::reply::COUNTED_FROM;

/// Time for which the first answer waits for the others: far below a client's patience and grace.
const WAIT: Duration = Duration::from_millis(10);
/// Bytes of answers after which no further one is taken. Small answers are not counted in the
/// node's memory, so a call must not hold much more of them than a single one may be.
const MAX_BYTES: usize = COUNTED_FROM;

/// Gathers the answers that come soon after the first.
pub(super) async fn gather(
    reads: Vec<impl Future<Output = Result<Answer, RequestError>>>,
) -> BundleAnswers {
    let mut answers: BundleAnswers = reads.iter().map(|_| None).collect();
    let numbered = reads.into_iter().enumerate().map(|(at, read)| read.map(move |end| (at, end)));
    let mut running: FuturesUnordered<_> = numbered.collect();
    let first = running.next().await;
    let mut wait = pin!(sleep(WAIT));
    let mut bytes = 0;
    let mut ended = stream::iter(first).chain(running);
    while bytes < MAX_BYTES {
        let next = tokio::select! {
            biased;
            next = ended.next() => next,
            () = &mut wait => None,
        };
        let Some((at, answer)) = next else { break };
        bytes += answer.as_ref().map_or(0, |answer| answer.bytes.len());
        answers[at] = Some(answer);
    }
    answers
}

#[cfg(test)]
mod tests {
    use tokio::time::{Instant, sleep_until};

    use super::*;

    const NEVER: u64 = 3_600_000;

    /// Which of some reads are answered, given their milliseconds and bytes. Timers end in their
    /// order, however late.
    async fn answered(reads: &[(u64, usize)]) -> Vec<bool> {
        let began = Instant::now();
        let read = async |&(ms, bytes): &(u64, usize)| {
            if ms > 0 {
                sleep_until(began + Duration::from_millis(ms)).await;
            }
            Ok(vec![0; bytes].into())
        };
        gather(reads.iter().map(read).collect()).await.iter().map(Option::is_some).collect()
    }

    #[tokio::test]
    async fn an_answer_waits_for_the_others_a_while_and_a_large_one_does_not() {
        assert_eq!(answered(&[]).await, [false; 0]);
        assert_eq!(answered(&[(5, 1), (NEVER, 1), (0, 1)]).await, [true, false, true]);
        assert_eq!(answered(&[(100, 1), (NEVER, 1), (105, 1)]).await, [true, false, true]);
        assert_eq!(answered(&[(5, 1), (0, MAX_BYTES)]).await, [false, true]);
        assert_eq!(answered(&[(0, MAX_BYTES / 2); 3]).await, [true, true, false]);
    }
}

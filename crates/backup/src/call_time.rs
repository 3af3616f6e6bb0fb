//! The time limit of a call of a backup or a mirror.
//!
//! A cut waits until the earlier cuts amount to a tenth of the time, which can take ten seconds between distant sites or busy nodes. A cut
//! whose turn comes after its deadline is refused, so a reader with a fixed limit could be refused for ever.

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use ringfort_request::{BackupCall, BackupStep};

/// Enough for the longest wait, and for further attempts.
const CUT_TIME_MAX: Duration = Duration::from_secs(30);

/// Doubles the time limit of a reader's cuts after each cut that has failed. Other calls keep their limit, so that a dead node is left soon.
#[derive(Debug, Default)]
pub struct CallTime {
    failed_cuts: AtomicU32,
}

impl CallTime {
    /// Calls `send` with the encoded call `body`, its time limit, and whether the call is a cut. A cut must stay with one endpoint for that
    /// whole time, because an abandoned cut still holds the shards, and lengthens the wait of the next one.
    ///
    /// # Errors
    /// `send` has failed.
    pub async fn limit<T, E>(
        &self,
        body: Bytes,
        usual: Duration,
        send: impl AsyncFnOnce(Bytes, Duration, bool) -> Result<T, E>,
    ) -> Result<T, E> {
        let step = BackupCall::decode(body.clone()).ok().and_then(|call| call.step);
        if !matches!(step, Some(BackupStep::Cut(_) | BackupStep::PartialCut(_))) {
            return send(body, usual, false).await;
        }
        let failed = self.failed_cuts.load(Ordering::Relaxed);
        let doubled = usual.saturating_mul(2_u32.saturating_pow(failed));
        let result = send(body, doubled.min(CUT_TIME_MAX).max(usual), true).await;
        let failed = if result.is_ok() { 0 } else { failed.saturating_add(1) };
        self.failed_cuts.store(failed, Ordering::Relaxed);
        result
    }
}

#[cfg(test)]
mod tests {
    use ringfort_request::{Intent, TakeCut, TakePartialCut};

    use super::*;

    #[tokio::test]
    async fn a_cut_gets_more_time_until_its_turn_comes() {
        let (time, turn) = (CallTime::default(), Duration::from_secs(20));
        let limit_of = async |step| {
            let expects_cut = !matches!(step, BackupStep::Describe(_));
            let body = BackupCall { origin: None, shard: 0, step: Some(step) }.encode_to_vec();
            let send = async |_, limit, is_cut| {
                assert_eq!(is_cut, expects_cut);
                if limit > turn { Ok(limit) } else { Err(limit) }
            };
            let (Ok(limit) | Err(limit)) =
                time.limit(body.into(), Duration::from_secs(4), send).await;
            limit.as_secs()
        };
        let cuts = [BackupStep::Cut(TakeCut {}), BackupStep::PartialCut(TakePartialCut::default())];
        for (seconds, cut) in [4, 8, 16, 30, 4].into_iter().zip(cuts.into_iter().cycle()) {
            assert_eq!(limit_of(cut).await, seconds);
            assert_eq!(limit_of(BackupStep::Describe(Intent::default())).await, 4);
        }
    }
}

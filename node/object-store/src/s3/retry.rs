//! Retries idempotent calls until a deadline.

use std::time::Duration;

use featuregrid_base::entropy;
use tokio::time::Instant;

use super::S3Failure;

/// Upper bound of the first backoff, so that several attempts fit within a lease deadline.
const BACKOFF_INITIAL: Duration = Duration::from_millis(20);
/// Upper bound of any backoff, so that recovery of the store is noticed soon.
const BACKOFF_MAX: Duration = Duration::from_secs(2);

/// Retries until success, a permanent failure, or the deadline. An attempt times out after half the remaining time: a
/// new connection often responds when an old one hangs.
pub(super) async fn until<T, F>(deadline: Instant, mut attempt: impl FnMut() -> F) -> Result<T, S3Failure>
where
    F: Future<Output = Result<T, S3Failure>>,
{
    for tries in 0_u32.. {
        let left = deadline.saturating_duration_since(Instant::now());
        let failure = match tokio::time::timeout(left / 2, attempt()).await {
            Ok(Ok(done)) => return Ok(done),
            Ok(Err(failure)) if !failure.is_transient() => return Err(failure),
            Ok(Err(failure)) => failure,
            Err(_) => S3Failure::transient("no answer in time"),
        };
        let pause = pause(tries, entropy::number());
        if Instant::now() + pause >= deadline {
            return Err(failure);
        }
        tracing::debug!(error = %failure, tries, "retrying a request to the object store");
        tokio::time::sleep(pause).await;
    }
    Err(S3Failure::transient("no answer"))
}

/// Exponential backoff with full jitter, so that callers that failed together do not retry together.
fn pause(tries: u32, random: u64) -> Duration {
    let bound = BACKOFF_INITIAL.saturating_mul(2_u32.saturating_pow(tries)).min(BACKOFF_MAX);
    let micros = bound.as_micros() as u64;
    Duration::from_micros(random % micros.max(1))
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[test]
    fn pauses_grow_and_stay_bounded() {
        assert!((0..64).all(|tries| pause(tries, u64::MAX) <= BACKOFF_MAX));
        assert!(pause(0, u64::MAX) <= BACKOFF_INITIAL);
        assert!((0..100).map(|random| pause(7, random * 10_007)).any(|pause| pause > BACKOFF_INITIAL));
    }

    #[tokio::test]
    async fn transient_failures_are_retried() {
        let tries = Cell::new(0);
        let counted = |fails: u32, failure: fn() -> S3Failure| {
            tries.set(tries.get() + 1);
            let done = tries.get() > fails;
            async move { if done { Ok(7) } else { Err(failure()) } }
        };
        let late = || Instant::now() + Duration::from_secs(60);
        assert_eq!(until(late(), || counted(3, || S3Failure::transient("x"))).await, Ok(7));
        assert_eq!(tries.replace(0), 4);
        assert!(until(late(), || counted(9, || S3Failure::permanent("x"))).await.is_err());
        assert_eq!(tries.replace(0), 1);
        let soon = || Instant::now() + Duration::from_millis(100);
        assert!(until(soon(), || counted(u32::MAX, || S3Failure::transient("x"))).await.is_err());
        assert!(until::<u32, _>(soon(), std::future::pending).await.is_err());
    }
}

//! The rate and concurrency limits of a grant, and how much of them each identity has used. Callers pass in the current
//! time.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// A token bucket that holds `amount`, and fills in `period`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct LimitRate {
    pub(crate) amount: u64,
    pub(crate) period: Duration,
}

impl LimitRate {
    /// The time in which the bucket gains this much.
    fn time_for(self, amount: u64) -> Duration {
        let nanos = self.period.as_nanos() * u128::from(amount) / u128::from(self.amount);
        Duration::from_nanos(nanos.try_into().unwrap_or(u64::MAX))
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct GrantLimits {
    pub(crate) calls: Option<LimitRate>,
    /// The limit on concurrent calls, `at_once` in the access file.
    pub(crate) running: Option<u64>,
    pub(crate) bytes: Option<LimitRate>,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct ExceededLimit {
    /// The limit's key in the access file.
    pub(crate) name: &'static str,
    pub(crate) retry_after: Duration,
}

/// What one identity has used. A token bucket is represented by the time at which it is full again: taking tokens moves
/// that time forward. At 10 calls per second, each call adds 100 ms.
#[derive(Debug)]
struct IdentityUsage {
    calls_full_at: Instant,
    bytes_full_at: Instant,
    running: u64,
}

/// Usage by identity and limits, so that it survives a reload of the access file, but not a change of the limits.
#[derive(Default)]
pub(crate) struct UsageTable(Mutex<HashMap<(Arc<str>, GrantLimits), UsageMeter>>);

impl UsageTable {
    pub(crate) fn admit(
        &self,
        identity: &Arc<str>,
        limits: GrantLimits,
        now: Instant,
    ) -> Result<CallPermit, ExceededLimit> {
        let mut table = self.0.lock();
        let meter = table.entry((Arc::clone(identity), limits)).or_insert_with(|| {
            let usage = IdentityUsage { calls_full_at: now, bytes_full_at: now, running: 0 };
            UsageMeter { rate: limits.bytes, usage: Arc::new(Mutex::new(usage)) }
        });

        let mut usage = meter.usage.lock();
        let calls_full_at = usage.calls_full_at.max(now) + limits.calls.map_or(Duration::ZERO, |rate| rate.time_for(1));
        // The size of a call is not known yet, so admission only checks that one byte is available.
        // `UsageMeter::charge` takes the actual bytes later, and may overdraw the bucket.
        let bytes_full_at = usage.bytes_full_at.max(now) + limits.bytes.map_or(Duration::ZERO, |rate| rate.time_for(1));
        for (name, rate, full_at) in [("calls", limits.calls, calls_full_at), ("bytes", limits.bytes, bytes_full_at)] {
            let Some(rate) = rate else { continue };
            // An empty bucket fills in one period. A later `full_at` means that the call would overdraw it.
            let retry_after = (full_at - now).saturating_sub(rate.period);
            if !retry_after.is_zero() {
                return Err(ExceededLimit { name, retry_after });
            }
        }
        if limits.running.is_some_and(|most| usage.running >= most) {
            return Err(ExceededLimit { name: "at_once", retry_after: Duration::ZERO });
        }

        usage.calls_full_at = calls_full_at;
        usage.running += 1;
        Ok(CallPermit(meter.clone()))
    }

    /// Forgets the identities whose buckets are full.
    pub(crate) fn sweep(&self, now: Instant) {
        self.0.lock().retain(|_, meter| {
            let usage = meter.usage.lock();
            usage.running > 0 || usage.calls_full_at.max(usage.bytes_full_at) > now
        });
    }
}

/// Charges the bytes of requests and replies to an identity's byte bucket.
#[derive(Clone, Debug)]
pub(crate) struct UsageMeter {
    rate: Option<LimitRate>,
    usage: Arc<Mutex<IdentityUsage>>,
}

impl UsageMeter {
    pub(crate) fn charge(&self, bytes: usize, now: Instant) {
        let Some(rate) = self.rate else { return };
        let full_at = &mut self.usage.lock().bytes_full_at;
        *full_at = (*full_at).max(now) + rate.time_for(bytes as u64);
    }
}

/// The call counts as running until this is dropped.
#[derive(Debug)]
pub(crate) struct CallPermit(pub(crate) UsageMeter);

impl Drop for CallPermit {
    fn drop(&mut self) {
        self.0.usage.lock().running -= 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: Duration = Duration::from_secs(3600);

    #[test]
    fn bucket_holds_one_period_and_fills_evenly() {
        let table = UsageTable::default();
        let limits = GrantLimits { calls: Some(LimitRate { amount: 10, period: HOUR }), ..Default::default() };
        let start = Instant::now();
        let answered = |name: &str, now| (0..50).filter(|_| table.admit(&name.into(), limits, now).is_ok()).count();
        assert_eq!([answered("a", start), answered("b", start)], [10, 10]);
        assert_eq!(table.admit(&"a".into(), limits, start).unwrap_err().retry_after, HOUR / 10);
        table.sweep(start + HOUR / 2);
        assert_eq!([answered("a", start + HOUR / 2), answered("a", start + 9 * HOUR)], [5, 10]);
        table.sweep(start + 10 * HOUR);
        assert!(table.0.lock().is_empty());
    }

    #[test]
    fn large_reply_is_paid_for_afterwards() {
        let table = UsageTable::default();
        let limits = GrantLimits { bytes: Some(LimitRate { amount: 100, period: HOUR }), ..Default::default() };
        let start = Instant::now();
        table.admit(&"a".into(), limits, start).unwrap().0.charge(299, start);
        let refusal = table.admit(&"a".into(), limits, start).unwrap_err();
        assert_eq!(refusal, ExceededLimit { name: "bytes", retry_after: 2 * HOUR });
        assert!(table.admit(&"a".into(), limits, start + 2 * HOUR).is_ok());
    }

    #[test]
    fn call_runs_until_its_permit_is_dropped() {
        let table = UsageTable::default();
        let limits = GrantLimits { running: Some(1), ..Default::default() };
        let admit = || table.admit(&"a".into(), limits, Instant::now());
        let first = admit().unwrap();
        table.sweep(Instant::now() + HOUR);
        assert_eq!(admit().unwrap_err().name, "at_once");
        drop(first);
        assert!(admit().is_ok());
    }
}

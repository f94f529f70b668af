//! Records the outcomes of a run's reads: their latencies and failures, and a uniform sample of their replies.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::{Duration, Instant};

use featuregrid_protocol::client::Client;
use featuregrid_protocol::wire::v1::{GetFeaturesRequest, GetFeaturesResponse};
use featuregrid_simulations::random::RandomStream;
use featuregrid_simulations::timeline::ReadSample;
use parking_lot::Mutex;

use crate::statistics::LatencyPercentiles;

/// Failures closer together than this count as one outage.
const OUTAGE_GAP: Duration = Duration::from_secs(1);

/// The read statistics of a run. `T` is the form in which replies are retained for verification.
pub(crate) struct ReadLog<T> {
    pub(crate) began: Instant,
    /// The time, latency and staleness of every read.
    pub(crate) samples: Vec<ReadSample>,
    /// The interval of each failed read, from its scheduled time to its failure.
    pub(crate) failed: Vec<Range<Instant>>,
    /// The number of failed reads for each message.
    pub(crate) failures: BTreeMap<String, u64>,
    /// The highest staleness of any reply.
    pub(crate) staleness_micros: i64,
    /// The number of replies that lacked offsets which their request required.
    pub(crate) regressions: u64,
    /// When the node was last started. The node's first reply clears this field.
    pub(crate) restarted_at: Option<Instant>,
    /// The time from each start of the node to its first reply, if there was one.
    pub(crate) recoveries: Vec<Duration>,
    pub(crate) replies: Vec<T>,
    replies_max: usize,
    offered: u64,
    random: RandomStream,
}

impl<T> ReadLog<T> {
    pub(crate) fn new(began: Instant, replies_max: usize, seed: u64) -> Self {
        Self {
            began,
            samples: Vec::new(),
            failed: Vec::new(),
            failures: BTreeMap::new(),
            staleness_micros: 0,
            regressions: 0,
            restarted_at: None,
            recoveries: Vec::new(),
            replies: Vec::new(),
            replies_max,
            offered: 0,
            random: RandomStream::new(seed).fork("sampled replies"),
        }
    }

    /// Offers a reply to the sample, using reservoir sampling.
    pub(crate) fn offer(&mut self, reply: T) {
        self.offered += 1;
        if self.replies.len() < self.replies_max {
            self.replies.push(reply);
            return;
        }

        let index = self.random.below(self.offered) as usize;
        if let Some(slot) = self.replies.get_mut(index) {
            *slot = reply;
        }
    }

    /// The latency percentiles of the successful reads.
    pub(crate) fn latencies(&self) -> LatencyPercentiles {
        let millis = self.samples.iter().filter_map(|sample| sample.latency_ms);
        LatencyPercentiles::of(millis.map(|millis| Duration::from_micros((millis * 1000.0).round() as u64)).collect())
    }

    /// The longest run of failures, from the scheduled time of the first to the end of the last.
    pub(crate) fn longest_outage(&mut self) -> Duration {
        self.failed.sort_unstable_by_key(|read| read.start);
        let mut longest = Duration::ZERO;
        let mut outage = self.began..self.began;
        for (at, read) in self.failed.iter().enumerate() {
            let is_same_outage = at > 0 && read.start < outage.end + OUTAGE_GAP;
            outage = if is_same_outage { outage.start..outage.end.max(read.end) } else { read.clone() };
            longest = longest.max(outage.end - outage.start);
        }
        longest
    }
}

/// Sends a read that was scheduled for `due`, and records it. Returns `None` if it has failed.
pub(crate) async fn logged_read<T>(
    client: &Client,
    request: GetFeaturesRequest,
    due: Instant,
    log: &Mutex<ReadLog<T>>,
) -> Option<GetFeaturesResponse> {
    let answer = client.get_features(request).await;
    let took = due.elapsed();

    let mut log = log.lock();
    let mut sample =
        ReadSample { at_ms: due.duration_since(log.began).as_millis() as u64, latency_ms: None, staleness_ms: None };
    match &answer {
        Ok(reply) => {
            let staleness = || reply.views.iter().flat_map(|view| &view.staleness_micros).copied();
            sample.latency_ms = Some(took.as_micros() as f32 / 1000.0);
            // `i64::MAX` means that the staleness is unknown, which a chart cannot show.
            let known_staleness = staleness().filter(|micros| *micros < i64::MAX).max();
            sample.staleness_ms = known_staleness.map(|micros| micros as f32 / 1000.0);
            if let Some(highest) = staleness().max().filter(|micros| *micros > log.staleness_micros) {
                log.staleness_micros = highest;
                tracing::debug!(staleness_ms = highest / 1000, "the highest staleness so far");
            }

            // A read from before the restart may have been served by the previous process.
            if let Some(since) = log.restarted_at
                && since <= due
            {
                log.restarted_at = None;
                log.recoveries.push(since.elapsed());
            }
        }
        Err(status) => {
            tracing::debug!(after_ms = took.as_millis() as u64, %status, "a read failed");
            log.failed.push(due..due + took);
            *log.failures.entry(format!("{:?}: {}", status.code(), status.message())).or_default() += 1;
        }
    }
    log.samples.push(sample);
    answer.ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_outage_counts() {
        let begin = Instant::now();
        let at = |from: u64, to: u64| begin + Duration::from_millis(from)..begin + Duration::from_millis(to);
        let mut log = ReadLog::<()>::new(begin, 0, 1);
        assert_eq!(log.longest_outage(), Duration::ZERO);
        log.failed = vec![at(5000, 5200), at(100, 350), at(1000, 1250), at(9000, 9100)];
        assert_eq!(log.longest_outage(), Duration::from_millis(1150));
    }

    #[test]
    fn the_sample_is_bounded_and_has_early_and_late_replies() {
        let mut log = ReadLog::new(Instant::now(), 100, 1);
        (0..10_000).for_each(|reply| log.offer(reply));
        assert_eq!(log.replies.len(), 100);
        assert!((30..70).contains(&log.replies.iter().filter(|reply| **reply < 5_000).count()));
    }
}

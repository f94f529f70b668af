//! Attributes billed requests to the work that causes them, by the folder of their objects.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::meter::{BillingClass, MARK_EVERY};

/// Rates are measured over this many intervals, which covers two rounds of the event history by default.
const MARKS_MAX: usize = 10;

tokio::task_local! {
    /// The cause of the request that this task is sending. Retries and further pages inherit it.
    pub(crate) static CAUSE: RequestCause;
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum RequestCause {
    /// Leases and the control log.
    Ownership,
    Snapshots,
    History,
    Tables,
    Derived,
    Sinks,
    Other,
}

impl RequestCause {
    /// The cause of requests for an object or a prefix.
    #[must_use]
    pub fn of(path: &str) -> Self {
        match path.split_once('/').unwrap_or((path, "")) {
            ("control" | "lease" | "node", _) => Self::Ownership,
            ("manifest" | "part", _) => Self::Snapshots,
            ("history" | "bookmark", _) | ("begin" | "ends", "history" | "compaction") => Self::History,
            ("table", _) => Self::Tables,
            ("derived" | "lookups", _) => Self::Derived,
            ("sinks" | "sink-position" | "sink-resend" | "sink-dead", _) => Self::Sinks,
            _ => Self::Other,
        }
    }

    pub(crate) fn current() -> Self {
        CAUSE.try_with(|cause| *cause).unwrap_or(Self::Other)
    }

    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Ownership => "ownership",
            Self::Snapshots => "snapshots",
            Self::History => "history",
            Self::Tables => "tables",
            Self::Derived => "derived",
            Self::Sinks => "sinks",
            Self::Other => "other",
        }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BilledRequests {
    pub writes: u64,
    pub reads: u64,
}

pub type RequestsByCause = BTreeMap<RequestCause, BilledRequests>;

/// The billed requests of one process.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CauseUsage {
    pub total: RequestsByCause,
    /// The length of the last minutes and their requests. `None` while they would include the start of the process.
    pub recent: Option<(Duration, RequestsByCause)>,
}

#[derive(Debug, Default)]
pub(crate) struct CauseMeter {
    total: RequestsByCause,
    /// Earlier totals with the age of the process at that time, oldest first.
    marks: VecDeque<(Duration, RequestsByCause)>,
}

impl CauseMeter {
    pub(crate) fn record(&mut self, now: Duration, cause: RequestCause, billed: BillingClass) {
        let last_mark = self.marks.back().map_or(Duration::ZERO, |(at, _)| *at);
        if now >= last_mark + MARK_EVERY {
            if self.marks.len() > MARKS_MAX {
                self.marks.pop_front();
            }
            self.marks.push_back((now, self.total.clone()));
        }

        match billed {
            BillingClass::Write => self.total.entry(cause).or_default().writes += 1,
            BillingClass::Read => self.total.entry(cause).or_default().reads += 1,
            BillingClass::Free => {}
        }
    }

    pub(crate) fn usage(&self, now: Duration) -> CauseUsage {
        let mark = self.marks.front().filter(|(at, _)| now >= *at + MARK_EVERY / 2);
        let recent = mark.map(|(at, marked)| {
            let mut since = self.total.clone();
            for (cause, requests) in &mut since {
                let before = marked.get(cause).copied().unwrap_or_default();
                *requests =
                    BilledRequests { writes: requests.writes - before.writes, reads: requests.reads - before.reads };
            }
            (now.saturating_sub(*at), since)
        });
        CauseUsage { total: self.total.clone(), recent }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn objects_and_prefixes_have_the_cause_of_their_folder() {
        let paths = ["lease/", "part/1f/8/a", "ends/history", "ends/log", "derived/00003/", "sink-position/1", ""];
        let names = paths.map(|path| RequestCause::of(path).name());
        assert_eq!(names, ["ownership", "snapshots", "history", "other", "derived", "sinks", "other"]);
    }

    #[test]
    fn rates_exclude_the_start_and_cover_at_most_eleven_minutes() {
        let mut meter = CauseMeter::default();
        (0..500).for_each(|_| meter.record(Duration::ZERO, RequestCause::Snapshots, BillingClass::Read));
        for second in 0..1200 {
            let now = Duration::from_secs(second);
            let recent = meter.usage(now).recent;
            assert_eq!(recent.is_some(), second >= 90);
            if let Some((time, requests)) = recent {
                assert!(time.as_secs() <= 660);
                assert_eq!(requests[&RequestCause::Tables].writes, time.as_secs());
                assert_eq!(requests[&RequestCause::Snapshots], BilledRequests::default());
            }
            meter.record(now, RequestCause::Tables, BillingClass::Write);
        }
    }
}

//! Generates events and reads for the benchmarks of a running node, using [`crate::load`].
//!
//! - `cases`: request shapes (entities x features).
//! - `reads`: sends them over gRPC in an open loop, or single reads in the process.

pub(super) mod cases;
pub(super) mod reads;

use std::sync::Arc;
use std::time::{Duration, Instant};

use featuregrid_base::clock;
use featuregrid_base::log::EventLog;
use featuregrid_protocol::time::{Span, Timestamp};
use featuregrid_simulations::workload::w1::{W1Parameters, W1Workload};

use crate::load::producer::{ProducerPace, WorkloadProducer};
use crate::load::workload::{HISTORY, UNLIMITED_RECORDS};

/// Short steps keep the load even. The producer fails on a log outage, which would make the results meaningless.
const BACKGROUND_PACE: ProducerPace =
    ProducerPace::RealTime { step: Duration::from_millis(2), outlasts_outages: false };

/// The current time in whole milliseconds, for event generators.
pub(super) fn now() -> Timestamp {
    clock::wall().floor(Span::millis(1))
}

/// The events that are in the log when a benchmark begins.
pub(super) fn past_events(events: u64, users: u32) -> W1Workload {
    W1Workload::new(W1Parameters { users, start: now() - HISTORY, span: HISTORY, ..W1Parameters::new(7, events) })
}

/// Appends `rate` events per second of the standard workload W1 while `work` runs. Returns the rate that was achieved.
pub(super) async fn under_load(
    log: Arc<dyn EventLog>,
    rate: f64,
    users: u32,
    work: impl Future<Output = anyhow::Result<()>>,
) -> anyhow::Result<f64> {
    let span = Span((UNLIMITED_RECORDS as f64 / rate * 1e6) as i64);
    let events = W1Workload::new(W1Parameters { users, start: now(), span, ..W1Parameters::new(8, UNLIMITED_RECORDS) });

    let begin = Instant::now();
    let producer = WorkloadProducer::start(events, BACKGROUND_PACE, log)?;
    work.await?;
    Ok(producer.stop().await.appended()? as f64 / begin.elapsed().as_secs_f64())
}

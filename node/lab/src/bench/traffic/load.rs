//! Appends W1 events to the log in real time at a fixed rate.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow};
use featuregrid_base::clock;
use featuregrid_base::log::EventLog;
use featuregrid_protocol::time::Span;
use featuregrid_simulations::workload::w1::{W1Parameters, W1Workload};

use super::now;
use crate::demo::{APPEND_RECORDS, append};

/// Interval between appends.
const STEP: Duration = Duration::from_millis(2);
/// More events than any benchmark appends.
const EVENTS: u64 = 1_000_000_000;

/// A thread that appends until it is stopped, or dropped.
pub(in crate::bench) struct BackgroundLoad {
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<anyhow::Result<f64>>>,
}

impl BackgroundLoad {
    /// `rate` is in events per second.
    pub(in crate::bench) fn start(log: Arc<dyn EventLog>, rate: f64, users: u32) -> anyhow::Result<Self> {
        let stop = Arc::new(AtomicBool::new(false));
        let stop_flag = Arc::clone(&stop);
        let thread =
            std::thread::Builder::new().name("load".to_owned()).spawn(move || run(&*log, (rate, users), &stop_flag))?;
        Ok(Self { stop, thread: Some(thread) })
    }

    /// Stops the thread and returns the achieved events per second.
    pub(in crate::bench) async fn stop(mut self) -> anyhow::Result<f64> {
        self.stop.store(true, Ordering::Relaxed);
        let thread = self.thread.take().context("the load is already stopped")?;
        let ended = tokio::task::spawn_blocking(move || thread.join()).await.context("the load panicked")?;
        ended.map_err(|_| anyhow!("the load panicked"))?
    }
}

impl Drop for BackgroundLoad {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}

fn run(log: &dyn EventLog, (rate, users): (f64, u32), stop: &AtomicBool) -> anyhow::Result<f64> {
    let span = Span((EVENTS as f64 / rate * 1e6) as i64);
    let parameters = W1Parameters { users, start: now(), span, ..W1Parameters::new(8, EVENTS) };
    let mut events = W1Workload::new(parameters).peekable();
    let begin = Instant::now();
    let mut appended = 0_u64;
    while !stop.load(Ordering::Relaxed) {
        let due = clock::wall();
        let mut batch = Vec::new();
        while batch.len() < APPEND_RECORDS
            && let Some(event) = events.next_if(|event| event.log_timestamp <= due)
        {
            batch.push(event);
        }
        if batch.len() < APPEND_RECORDS {
            std::thread::park_timeout(STEP);
        }
        if !batch.is_empty() {
            appended += batch.len() as u64;
            append(log, &mut batch.into_iter())?;
        }
    }
    Ok(appended as f64 / begin.elapsed().as_secs_f64())
}

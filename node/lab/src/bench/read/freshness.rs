//! Measures freshness: appends a single event, then reads it back with the token of its offset.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context;
use featuregrid_base::log::{EventLog, NewRecord};
use featuregrid_protocol::ids::SourceId;
use featuregrid_protocol::wire::v1::Token;
use serde_json::{Value, json};
use tokio::runtime::Handle;
use tokio::task::spawn_blocking;

use crate::bench::traffic::now;
use crate::bench::traffic::reads::BenchClients;
use crate::load::pace::schedule;
use crate::statistics::LatencyPercentiles;

/// Events per second; low enough that each is normally read back before the next is due.
const RATE: f64 = 50.0;
/// A user that the background load does not touch.
const USER: &str = "probe";

#[derive(Clone, Copy, Debug)]
pub(super) struct FreshnessRound {
    events: usize,
    /// The latency from the log's acknowledgement to the reply.
    visible: LatencyPercentiles,
    /// The latency from the append to its acknowledgement.
    append: LatencyPercentiles,
}

pub(super) async fn round(
    log: Arc<dyn EventLog>,
    readers: BenchClients,
    duration: Duration,
) -> anyhow::Result<FreshnessRound> {
    let round = spawn_blocking(move || {
        let mut visible = Vec::new();
        let mut appended = Vec::new();
        for _ in schedule(RATE, duration) {
            let begin = Instant::now();
            let offsets = log.append(&[event()])?;
            let acknowledged = Instant::now();

            let at = offsets.first().context("the log did not return the offset of the event")?;
            let token = Token { offsets: [(at.partition.0, at.offset + 1)].into() };
            Handle::current().block_on(readers.read_at_least(USER, token))?;
            visible.push(acknowledged.elapsed());
            appended.push(acknowledged - begin);
        }
        anyhow::Ok(FreshnessRound {
            events: visible.len(),
            visible: LatencyPercentiles::of(visible),
            append: LatencyPercentiles::of(appended),
        })
    });
    round.await.context("the thread that reads events back panicked")?
}

fn event() -> NewRecord {
    let now = now();
    let payload = format!(
        "{{\"metadata\":{{\"timestamp\":\"{now}\"}},\"payload\":{{\"user_id\":\"{USER}\",\"event_type\":\"purchase\",\"properties\":{{\"amount\":1.25}}}}}}"
    );
    let key = Some(USER.as_bytes().to_vec());
    NewRecord { source: SourceId(0), key, timestamp: now, payload: Some(payload.into_bytes()), ..NewRecord::default() }
}

pub(super) fn report(rounds: &[FreshnessRound]) -> Value {
    let visible = LatencyPercentiles::median(&rounds.iter().map(|round| round.visible).collect::<Vec<_>>());
    let append = LatencyPercentiles::median(&rounds.iter().map(|round| round.append).collect::<Vec<_>>());
    json!({
        "from": "the log's acknowledgement of one event, at half of the maximum, to a reply that sees it",
        "p50_ms": visible.p50_ms, "p99_ms": visible.p99_ms,
        "append_p50_ms": append.p50_ms, "append_p99_ms": append.p99_ms,
        "events": rounds.iter().map(|round| round.events).sum::<usize>(),
    })
}

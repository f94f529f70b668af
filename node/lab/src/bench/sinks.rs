//! Benchmark of the CPU time that a sink adds to each event: trigger row, evaluation, outbox, JSON and headers. The
//! destination's client is not included.

use std::hint::black_box;
use std::sync::Arc;

use anyhow::{bail, ensure};
use featuregrid_actors::ports::MonotonicTime;
use featuregrid_actors::sinks::encode::{headers, json, message_key};
use featuregrid_actors::sinks::{SinkCommand, SinkReply};
use featuregrid_protocol::definition;
use featuregrid_protocol::ids::{ControlIndex, NodeId};
use featuregrid_protocol::time::{Span, Timestamp};
use featuregrid_simulations::environment::store::SimStore;
use featuregrid_simulations::random::RandomStream;
use featuregrid_simulations::sinks::rig::SinkRig;
use featuregrid_simulations::workload::w1::{DEFINITIONS, W1Parameters, W1Workload};
use serde_json::{Value, json};

use crate::cpu;
use crate::statistics::round;

const SINK: &str =
    "sinks: { out: { trigger: event, fields: [amount], features: [user_spend], kafka: { topic: out } } }";
const EVENTS_PER_TICK: usize = 256;
/// The number of empty ticks before and after the events, in which the sink starts and finishes.
const IDLE_TICKS: usize = 100;

/// Runs the benchmark. The baseline (`limit`) is the time to decode and apply an event without the sink.
pub fn run(events: u64) -> anyhow::Result<Value> {
    // Without a log timestamp, a malformed event from the future would make all others late.
    let span = Span::millis(10 * events as i64);
    let parameters = W1Parameters { partitions: 1, span, late: 0, malformed: 0, ..W1Parameters::new(1, events) };
    let payloads: Vec<_> = W1Workload::new(parameters).filter_map(|record| record.payload).collect();

    let (without, _) = measure("", &payloads)?;
    let (with, records) = measure(SINK, &payloads)?;
    ensure!(records >= events * 9 / 10, "only {records} of {events} events have a record");

    let features = super::plan()?.views[0].results().count();
    Ok(json!({
        "workload": "W1 at 100 events per second of event time, one record for each",
        "unit": "cpu us/record", "records": records, "features": features,
        "value": round((with - without) / records as f64, 2), "limit": round(without / events as f64, 2),
    }))
}

/// Returns microseconds of CPU time, and the number of records.
fn measure(sinks: &str, payloads: &[Vec<u8>]) -> anyhow::Result<(f64, u64)> {
    let plan = Arc::new(definition::compile(&[DEFINITIONS, sinks].concat(), "W1", None, ControlIndex(0))?);
    let mut rig = SinkRig::new(&plan, NodeId(0), 64, 64 << 20);
    let mut store = SimStore::new(RandomStream::new(0));
    let mut records = 0;
    let idle = || std::iter::repeat_n(&[][..], IDLE_TICKS);

    let began = cpu::used();
    for (payloads, tick) in idle().chain(payloads.chunks(EVENTS_PER_TICK)).chain(idle()).zip(0..) {
        let now = MonotonicTime(tick * 10_000);
        for payload in payloads {
            rig.append(payload);
        }
        for command in rig.tick(now, Timestamp::MAX) {
            let reply = match command {
                SinkCommand::Store(request) => SinkReply::Store(store.perform(now.0, &request)),
                SinkCommand::Send(ticket, batch) => {
                    for record in &batch.records {
                        let mut payload = Vec::with_capacity(32 * batch.sink.columns);
                        json::write_record(batch.sink.columns(), &record.values, &mut payload);
                        black_box((payload, message_key(record), headers(&plan, &batch.sink, record)));
                    }
                    records += batch.records.len() as u64;
                    SinkReply::Sent(ticket, Ok(vec![Ok(()); batch.records.len()]))
                }
                other => bail!("unexpected {other:?}"),
            };
            rig.engine.reply(now, reply);
        }
    }
    Ok(((cpu::used() - began).as_secs_f64() * 1e6, records))
}

#[cfg(test)]
mod tests {
    #[test]
    fn every_event_has_a_record() {
        assert_eq!(super::run(10_000).unwrap()["records"], 10_000);
    }
}

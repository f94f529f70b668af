//! Every handover of one range with ten events, in steps of 100 ms: the owner freezes at any step, after it has checked
//! its rights, and its requests arrive at any step of its successor. Every id must arrive; with transactions, one time.
//!
//! That the rights of two owners do not overlap is what the model of ownership shows.

use std::sync::Arc;

use featuregrid_actors::ports::MonotonicTime;
use featuregrid_actors::sinks::{SinkCommand, SinkReply};
use featuregrid_protocol::definition;
use featuregrid_protocol::ids::{ControlIndex, Epoch, NodeId};
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::time::Timestamp;

use super::destination::SimDestination;
use super::expected::first_disorder;
use super::rig::SinkRig;
use crate::environment::store::SimStore;
use crate::random::RandomStream;

const STEP_MICROS: i64 = 100_000;
const EVENTS: i64 = 10;
/// A node alone has started and sent all events after this many steps.
const STEPS: i64 = 28;

/// Returns the number of schedules, or the first one that breaks a rule.
pub fn explore() -> Result<u64, String> {
    let mut schedules = 0;
    for delivery in ["at_least_once", "exactly_once"] {
        let sinks = format!(
            "sinks: {{ out: {{ trigger: event, features: [spend], kafka: {{ topic: out, delivery: {delivery} }} }} }}"
        );
        let plan = definition::compile(&[super::DEFINITIONS, &sinks].concat(), "model", None, ControlIndex(0));
        let plan = Arc::new(plan.map_err(|errors| errors.to_string())?);
        for (freezes, wakes) in (0..STEPS).flat_map(|freezes| (1..=STEPS).map(move |after| (freezes, freezes + after)))
        {
            run(&plan, freezes, wakes)
                .map_err(|found| format!("{delivery}, frozen from step {freezes} to {wakes}: {found}"))?;
            schedules += 1;
        }
    }
    Ok(schedules)
}

fn run(plan: &Arc<Plan>, freezes: i64, wakes: i64) -> Result<(), String> {
    let mut store = SimStore::new(RandomStream::new(0));
    let mut destination = SimDestination::default();
    let mut nodes = [0, 1].map(|id| (NodeId(id), SinkRig::new(plan, NodeId(id), 1, 1 << 20), Vec::new()));
    nodes[0].1.set_rights(Some(Epoch(1)), MonotonicTime(freezes * STEP_MICROS));
    for step in 0..wakes + STEPS {
        let now = MonotonicTime(step * STEP_MICROS);
        nodes[1].1.set_rights((step >= freezes).then_some(Epoch(2)), MonotonicTime(i64::MAX));
        for (id, rig, in_flight) in &mut nodes {
            if step % 2 == 0 && step / 2 < EVENTS {
                rig.append(format!(r#"{{"ts":"{}","user":{{"id":"u1"}}}}"#, Timestamp(now.0)).as_bytes());
            }
            if id.0 == 0 && (freezes..wakes).contains(&step) {
                continue;
            }
            for command in std::mem::take(in_flight) {
                let reply = match command {
                    SinkCommand::Store(request) => SinkReply::Store(store.perform(now.0, &request)),
                    SinkCommand::Send(ticket, batch) => SinkReply::Sent(ticket, destination.receive(*id, &batch)),
                    SinkCommand::Open { ticket, sink, fence } => {
                        SinkReply::Opened(ticket, Ok(destination.open(&sink.name, *id, ticket, &fence)))
                    }
                    other => return Err(format!("unexpected {other:?}")),
                };
                rig.engine.reply(now, reply);
            }
            *in_flight = rig.tick(now, Timestamp(now.0));
            in_flight
                .retain(|it| !matches!(it, SinkCommand::Send(_, batch) if !batch.is_allowed(&rig.view.rights, now)));
        }
    }
    let records = destination.of("out");
    let missing =
        (0..EVENTS as u64).find(|offset| !records.iter().any(|it| it.event.is_some_and(|at| at.offset == *offset)));
    missing
        .map(|offset| format!("offset {offset} is missing"))
        .or_else(|| first_disorder(&plan.sinks[0], records))
        .map_or(Ok(()), Err)
}

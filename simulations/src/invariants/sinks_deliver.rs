//! Sinks send only in the epoch of their owner, with the values of the reference implementation, in order, and with
//! transactions each record one time. That every record arrives is part of liveness.

use super::{ObservedFact, SimInvariant};
use crate::environment::event_queue::SimMicros;

#[derive(Debug)]
pub(super) struct SinksDeliver;

impl SimInvariant for SinksDeliver {
    fn name(&self) -> &'static str {
        "sinks_deliver"
    }

    fn observe(&mut self, _: SimMicros, fact: &ObservedFact<'_>) -> Result<(), String> {
        let ObservedFact::Sink { name, fault: Some(fault) } = fact else { return Ok(()) };
        Err(format!("sink {name}: {fault}"))
    }
}

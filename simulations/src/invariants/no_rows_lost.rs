//! A range has applied exactly the rows before its offset vector, each once.

use super::{ObservedFact, SimInvariant};
use crate::environment::event_queue::SimMicros;

#[derive(Debug)]
pub(super) struct NoRowsLost;

impl SimInvariant for NoRowsLost {
    fn name(&self) -> &'static str {
        "no_rows_lost"
    }

    fn observe(&mut self, _: SimMicros, fact: &ObservedFact<'_>) -> Result<(), String> {
        let ObservedFact::State { node, range, positions, rows, .. } = fact else { return Ok(()) };
        match rows.iter().find(|(_, actual, expected)| actual != expected) {
            None => Ok(()),
            Some((view, actual, expected)) => {
                let v = featuregrid_protocol::position::offsets(positions);
                Err(format!("{node} {range} {view} at {v:?}: {actual} rows applied, the log has {expected}"))
            }
        }
    }
}

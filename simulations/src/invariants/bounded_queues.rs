//! Law 7: no queue is longer than its bound, in any run.

use super::{ObservedFact, SimInvariant};
use crate::environment::event_queue::SimMicros;

#[derive(Debug)]
pub(super) struct BoundedQueues;

impl SimInvariant for BoundedQueues {
    fn name(&self) -> &'static str {
        "bounded_queues"
    }

    fn observe(&mut self, _: SimMicros, fact: &ObservedFact<'_>) -> Result<(), String> {
        match fact {
            ObservedFact::Queue { node, name, length, bound } if length > bound => {
                Err(format!("{node}: {name} has {length} entries, at most {bound} are allowed"))
            }
            _ => Ok(()),
        }
    }
}

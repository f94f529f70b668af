//! A part is deleted only if neither the current manifest nor one in flight refers to it.

use super::{ObservedFact, SimInvariant};
use crate::environment::event_queue::SimMicros;

#[derive(Debug)]
pub(super) struct ReferencedPartsStay;

impl SimInvariant for ReferencedPartsStay {
    fn name(&self) -> &'static str {
        "referenced_parts_stay"
    }

    fn observe(&mut self, _: SimMicros, fact: &ObservedFact<'_>) -> Result<(), String> {
        let ObservedFact::Removed { part, manifests } = fact else { return Ok(()) };
        let refers =
            manifests.iter().find(|manifest| manifest.parts.iter().any(|named| manifest.location_of(named).1 == *part));
        refers.map_or(Ok(()), |manifest| {
            Err(format!(
                "part {part} was removed, but {} {} of {:?} names it",
                manifest.range, manifest.epoch, manifest.owner
            ))
        })
    }
}

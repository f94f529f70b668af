//! Every read, at every token, exactly equals that of the reference implementation: evaluation time, edge, and each
//! feature's value and status.

use super::{ObservedFact, SimInvariant};
use crate::environment::event_queue::SimMicros;

#[derive(Debug)]
pub(super) struct ReadsEqualOracle;

impl SimInvariant for ReadsEqualOracle {
    fn name(&self) -> &'static str {
        "reads_equal_oracle"
    }

    fn observe(&mut self, _: SimMicros, fact: &ObservedFact<'_>) -> Result<(), String> {
        let ObservedFact::Read { node, view, key, as_of, at_least, v, got, want, features } = fact else {
            return Ok(());
        };
        let key = featuregrid_protocol::key::parts(key).join(",");
        let place = || format!("{node} {view} {key} as_of {as_of:?} at {} {v:?}", got.index);
        if !v.covers(at_least) {
            return Err(format!("{}: older than the demanded token {at_least:?}", place()));
        }
        if (got.evaluation_time, got.edge) != (want.evaluation_time, want.edge) {
            let want = (want.evaluation_time, want.edge);
            let got = (got.evaluation_time, got.edge);
            return Err(format!("{}: effective instant: want {want:?} got {got:?}", place()));
        }
        let pairs = want.readings.iter().zip(&got.readings).zip(*features);
        if let Some(((want, got), feature)) = pairs.into_iter().find(|((want, got), _)| want != got) {
            return Err(format!("{}: {feature}: want {want:?} got {got:?}", place()));
        }
        if want.readings.len() != got.readings.len() {
            return Err(format!("{}: want {} features, got {}", place(), want.readings.len(), got.readings.len()));
        }
        Ok(())
    }
}

//! The scenario `erasure_changes`: customers are erased while their orders change and move (PROTOCOLS X R7).

use std::cell::RefCell;

use featuregrid_protocol::control::ControlChange;
use featuregrid_protocol::erasure::{ErasureKey, ErasureRequest};
use featuregrid_protocol::time::Timestamp;
use serde_json::Value;

use super::database::CUSTOMERS;
use super::world::{DEFINITIONS, ORDERS, OrderWorld};
use super::{change_definitions, run_phase};
use crate::loaders::erasure::{self, LogRewrite};
use crate::report::{CheckResult, RunReport};

/// The steps before the first erasure, and after each erasure and each rebuild.
const PHASE_STEPS: usize = 8;

/// The seed alone determines the run.
pub fn run_erasures(seed: u64, trace: Option<&mut String>) -> RunReport {
    let world = RefCell::new(OrderWorld::new(seed));
    let erase = |()| ["year", "fees"].into_iter().try_for_each(|part| erase_and_rebuild(&world, part));
    let verdict = run_phase(&world, PHASE_STEPS).and_then(erase);
    world.into_inner().run.finish(verdict, trace)
}

fn erase_and_rebuild(world: &RefCell<OrderWorld>, part: &'static str) -> CheckResult {
    let value = world.borrow_mut().run.random.below(CUSTOMERS).to_string();
    let key = ErasureKey { join_key: "customer".to_owned(), value };
    let request = erasure::hold(world, &[ORDERS], &key)?;
    world.borrow_mut().erase(&key, request)?;
    run_phase(world, PHASE_STEPS)?;
    change_definitions(world, part)?;
    run_phase(world, PHASE_STEPS)?;
    // A header has the version that a record replaces.
    world.borrow_mut().log_rewrite().complete(|record| {
        let headers = record.headers.iter().flat_map(|(_, value)| value);
        headers.chain(&record.payload).any(|bytes| has_key(bytes, &key))
    })
}

/// Whether the bytes contain the JSON of a row with the key.
fn has_key(bytes: &[u8], ErasureKey { join_key, value }: &ErasureKey) -> bool {
    String::from_utf8_lossy(bytes).contains(&format!("\"{join_key}\":{value},"))
}

fn event_time(row: &[u8]) -> Option<Timestamp> {
    Timestamp::parse(serde_json::from_slice::<Value>(row).ok()?["ts"].as_str()?).ok()
}

impl OrderWorld {
    /// For the reference implementation, each version of the customer has always been a deletion.
    fn erase(&mut self, key: &ErasureKey, request: Box<ErasureRequest>) -> CheckResult {
        self.database.rows.retain(|_, row| !has_key(row.to_string().as_bytes(), key));
        for version in &mut self.versions.0 {
            let erased = version.record.payload.take_if(|row| has_key(row, key));
            self.newest_erased = self.newest_erased.max(erased.as_deref().and_then(event_time));
        }

        self.catch_up();
        erasure::evict_one(&mut self.replicas, &mut self.run);
        self.activate(ControlChange::Erase { definitions: self.parts.select(DEFINITIONS), request });
        erasure::check_bases(&mut self.replicas, key, &mut self.run)
    }

    pub(super) fn log_rewrite(&mut self) -> LogRewrite<'_> {
        LogRewrite { plan: &self.plan, source: ORDERS, segments: &mut self.segments, run: &mut self.run }
    }
}

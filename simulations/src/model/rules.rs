//! The invariants of the model: the simulator's stateless ones, and mutual exclusion of effects.

use super::process::ModelProcess;
use super::store::ModelStore;
use crate::invariants::{DurableVMonotone, EpochsRiseByOne, NoEffectWithoutLease, ObservedFact, SimInvariant};

/// Checks a fact against the stateless invariants.
pub(super) fn check(fact: &ObservedFact<'_>) -> Result<(), String> {
    let invariants: [&mut dyn SimInvariant; 3] =
        [&mut EpochsRiseByOne, &mut DurableVMonotone, &mut NoEffectWithoutLease];
    for invariant in invariants {
        invariant.observe(0, fact).map_err(|found| format!("{}: {found}", invariant.name()))?;
    }
    Ok(())
}

/// Checks that only the owner may have effects, and returns whether it may. Paused processes count, because they may
/// resume at any moment.
pub(super) fn check_effects<'a>(
    store: &ModelStore,
    processes: impl Iterator<Item = &'a ModelProcess>,
) -> Result<bool, String> {
    let mut acting = None;
    for (process, here) in processes.enumerate().filter(|(_, process)| process.may_have_effects()) {
        let (Some(node), Some(manifest)) = (here.engine.incarnation(), here.engine.manifest(here.range())) else {
            continue;
        };
        let range = manifest.range;
        let current = store.manifest();
        let epoch = manifest.epoch;
        if let Some(other) = acting.replace(node) {
            return Err(format!("two processes may have effects at once: those of {other} and {node}"));
        }
        check(&ObservedFact::Output { node, range, epoch, process: process as u64, current: current.as_ref() })?;
    }
    Ok(acting.is_some())
}

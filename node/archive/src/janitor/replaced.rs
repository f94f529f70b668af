//! Deletes the imports (past events uploaded from files) and the fills (stored lookups of past events) that no plan has
//! used for a day. Each consists of data objects and an index that lists them.
//!
//! A plan (compiled definitions) is activated by a numbered entry of the control log, and a *decision* object is stored
//! when that entry is settled. The day is measured on the store's clock, by the age of these objects.

use std::collections::BTreeSet;

use featuregrid_actors::ports::{ListedObject, ObjectKey, ObjectPrefix};
use featuregrid_base::error::StoreTimeoutError;
use featuregrid_object_store::read::list;
use featuregrid_protocol::ids::ControlIndex;
use featuregrid_protocol::import::{ImportId, ImportedPast};
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::time::Span;

use super::{JanitorSweep, SweepError};
use crate::StoredFills;

/// How long an unused object remains, for a command that is still writing it and for training sets that still read it.
const UNUSED_MAX: Span = Span::seconds(86_400);

pub(super) async fn sweep_imports(sweep: &JanitorSweep<'_>) -> Result<(), SweepError> {
    let listed = list(&**sweep.store, ObjectPrefix::Imports).await?;
    let mut used = imports_of(&sweep.activations.latest().plan);
    if unused_imports(&listed, &used).is_empty() {
        return Ok(());
    }
    for plan in recent_plans(sweep).await? {
        used.extend(imports_of(plan));
    }

    // An erasure cannot read a file without its index, so indexes go last. The key of an index names no file.
    let is_index = |key: &ObjectKey| matches!(key, ObjectKey::Import(_, _, None));
    let (indexes, files): (Vec<_>, Vec<_>) = unused_imports(&listed, &used).into_iter().partition(is_index);
    sweep.delete(&files).await?;
    sweep.delete(&indexes).await
}

/// The non-empty imports that a plan or its running backfill refers to.
fn imports_of(plan: &Plan) -> BTreeSet<ImportId> {
    let sources = plan.sources.iter().chain(plan.backfill().into_iter().flat_map(|backfill| &backfill.target.sources));
    let intervals = sources.filter_map(|source| source.past.import.as_ref()).flat_map(ImportedPast::intervals);
    intervals.filter(|interval| interval.rows() > 0).map(|interval| interval.id).collect()
}

/// The objects of the imports that can be deleted. An import stays as a whole while any of its objects is recent,
/// because a repeated upload skips the objects that are already stored.
fn unused_imports(listed: &[ListedObject], used: &BTreeSet<ImportId>) -> Vec<ObjectKey> {
    let import_of = |object: &ListedObject| if let ObjectKey::Import(_, id, _) = object.key { Some(id) } else { None };
    let recent: BTreeSet<ImportId> =
        listed.iter().filter(|object| object.age < UNUSED_MAX).filter_map(import_of).collect();
    let can_delete = |id: ImportId| !used.contains(&id) && !recent.contains(&id);
    let unused = listed.iter().filter(|object| import_of(object).is_some_and(can_delete));
    unused.map(|object| object.key.clone()).collect()
}

pub(super) async fn sweep_fills(sweep: &JanitorSweep<'_>) -> Result<(), SweepError> {
    let store = &**sweep.store;
    let served = &sweep.activations.latest().plan;
    if served.sources.iter().all(|source| !source.is_derived()) {
        return Ok(());
    }

    let listed = list(store, ObjectPrefix::Lookups).await?;
    let mut unused: BTreeSet<ObjectKey> =
        listed.into_iter().filter(|listed| listed.age >= UNUSED_MAX).map(|listed| listed.key).collect();
    if unused.is_empty() {
        return Ok(());
    }

    let in_force = fills_of(served);
    let recent: BTreeSet<_> = recent_plans(sweep).await?.into_iter().flat_map(fills_of).collect();
    for (source, entry) in recent {
        // If the index of the fill in force is missing, `index` fails the sweep, because any block might be needed. The
        // index of a replaced fill may be absent.
        let index = match in_force.contains(&(source, entry)) {
            true => StoredFills::index(store, source, entry).await?,
            false => StoredFills::find(store, source, entry).await?.unwrap_or_default(),
        };
        unused.remove(&ObjectKey::FillIndex(source.to_owned(), entry));
        for block in index.blocks.into_values() {
            unused.remove(&ObjectKey::LookupBlock(source.to_owned(), block));
        }
    }
    sweep.delete(&Vec::from_iter(unused)).await
}

/// The name of each derived source, with the entry that began its fill.
fn fills_of(plan: &Plan) -> Vec<(&str, ControlIndex)> {
    // A pending source is not in the served definitions: only a backfill has added it, or it was removed.
    let served = plan.sources.iter().filter(|source| !source.past.is_pending);
    served.filter_map(|source| Some((source.stored_name(), source.past.derived.fill?))).collect()
}

/// The plans that were in force at some time in the last day, including the current one.
async fn recent_plans<'a>(sweep: &JanitorSweep<'a>) -> Result<Vec<&'a Plan>, StoreTimeoutError> {
    let old = last_old_decision(sweep).await?;
    // Begin with the activation that was in force a day ago or, if there was none, with the very first.
    let old_indexes = sweep.activations.iter().map(|activation| activation.index).take_while(|index| *index <= old);
    let first = old_indexes.last().unwrap_or(ControlIndex(0));
    let recent = sweep.activations.iter().filter(|activation| activation.index >= first);
    Ok(recent.map(|activation| &*activation.plan).collect())
}

/// The last control entry that was decided more than a day ago, or 0. Lists only the end of the control log.
async fn last_old_decision(sweep: &JanitorSweep<'_>) -> Result<ControlIndex, StoreTimeoutError> {
    // Each prefix covers a hundred consecutive entries.
    for hundred in (0..=sweep.activations.latest().index.0 / 100).rev() {
        let prefix = ObjectPrefix::control_near(ControlIndex(hundred * 100));
        for listed in list(&**sweep.store, prefix).await?.iter().rev() {
            if let ObjectKey::Decision(index) = listed.key
                && listed.age >= UNUSED_MAX
            {
                return Ok(index);
            }
        }
    }
    Ok(ControlIndex(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn import_stays_while_it_is_used_or_one_of_its_files_is_young() {
        let key = |id, row| ObjectKey::Import("a".to_owned(), ImportId(id), Some(row));
        let files = [(1, 0, UNUSED_MAX), (2, 0, UNUSED_MAX), (2, 9, Span(UNUSED_MAX.0 - 1)), (3, 0, UNUSED_MAX)];
        let listed = files.map(|(id, row, age)| ListedObject { key: key(id, row), bytes: 1, age });
        assert_eq!(unused_imports(&listed, &[ImportId(1)].into()), [key(3, 0)]);
    }
}

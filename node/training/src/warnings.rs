//! Warns about input that is valid, but probably does not produce the intended table.

use featuregrid_actors::training::HistoryFacts;
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::position::PartitionCounters;
use featuregrid_protocol::time::epoch;
use featuregrid_protocol::value::ValueStatus;

use crate::results::TrainingResults;
use crate::spine::Spine;

/// Warns if there are no records, or if more than 1 % of them are late.
pub(crate) fn about_counts(counters: &PartitionCounters) -> Option<String> {
    let PartitionCounters { records, late, .. } = *counters;
    if records == 0 {
        return Some("the events have no rows, so no entity is found".to_owned());
    }
    (late * 100 > records).then(|| {
        format!("{late} of {records} records are late; if the rows are not in order of arrival, add `--order time`")
    })
}

pub(crate) fn about_erasures(plan: &Plan, facts: &HistoryFacts) -> impl Iterator<Item = String> {
    facts.erased.iter().map(|(source, records)| {
        let name = &plan.sources[*source].name;
        format!("`{name}` has erased records ({records}), so values of other entities may differ from the served ones")
    })
}

/// Warns if events of a spine arrived so late that no read at their time was possible any more.
pub(crate) fn about_late_rows(spine: &Spine, results: &TrainingResults) -> Option<String> {
    spine.event_source()?;
    let is_late =
        |row: &usize| results.columns.iter().any(|it| it.mark(*row).status() == Some(ValueStatus::OutOfRange));
    let late = (0..results.rows()).filter(is_late).count();
    (late > 0).then(|| {
        format!("{late} rows are OUT_OF_RANGE, because their events arrived after much newer ones, as in a backlog; use `--known as-happened`")
    })
}

/// Warns if the spine, the input table of keys and times, is empty or has an implausible time.
pub(crate) fn about_spine(spine: &Spine) -> Option<String> {
    if spine.rows.is_empty() {
        return Some(format!("{}: the spine has no rows", spine.path().display()));
    }

    // An implausible time is almost always a number with another meaning, such as the date 20260305.
    for (number, row) in spine.rows.iter().enumerate() {
        let as_of = row.as_of;
        if let Some(when) = epoch::implausibility(as_of) {
            return Some(format!(
                "{}: `as_of` is read as {as_of}, {when}; write it as 2026-01-01T12:00:00Z",
                spine.location(number)
            ));
        }
    }
    None
}

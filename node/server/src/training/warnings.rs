//! Warns about input that is valid, but probably does not produce the intended table.

use featuregrid_actors::training::TrainingHistory;
use featuregrid_protocol::key;
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::position::PartitionCounters;
use featuregrid_protocol::time::epoch;

use super::spine::Spine;

pub(super) fn about_counts(counters: &PartitionCounters) -> Option<String> {
    let PartitionCounters { records, late, .. } = *counters;
    if records == 0 {
        return Some("the events have no rows, so no entity is found".to_owned());
    }
    (late * 100 > records).then(|| {
        format!("{late} of {records} records are late; if the rows are not in order of arrival, add `--order time`")
    })
}

pub(super) fn about_spine(spine: &Spine) -> Option<String> {
    if spine.rows.is_empty() {
        return Some(format!("{}: the spine has no rows", spine.path().display()));
    }
    // Such a time is almost always a number with another meaning, such as 20260305.
    let (row, when) =
        spine.rows.iter().enumerate().find_map(|(at, row)| Some((at, epoch::implausibility(row.as_of)?)))?;
    let as_of = spine.rows[row].as_of;
    Some(format!("{}: `as_of` is read as {as_of}, {when}; write it as 2026-01-01T12:00:00Z", spine.location(row)))
}

/// For each view, whether a key of the spine has events, and the key of some event.
#[derive(Debug, Default)]
pub(super) struct KeyMatches(Vec<(bool, Option<Vec<String>>)>);

impl KeyMatches {
    /// Adds one pass over the events.
    pub(super) fn add(&mut self, plan: &Plan, history: &TrainingHistory) {
        self.0.resize(plan.views.len(), (false, None));
        for (view, (has_match, sample)) in self.0.iter_mut().enumerate() {
            *has_match |= history.has_match(view);
            *sample = history.sample_key(view).map(key::parts);
        }
    }

    /// Shows a key of each side, because they often differ only in spelling.
    pub(super) fn warnings(&self, plan: &Plan, spine: &Spine) -> Vec<String> {
        let warning = |(view, columns): (usize, Vec<usize>)| {
            let (false, sample) = self.0.get(view)? else { return None };
            let view = &plan.views[view];
            let requested: Vec<_> = (0..spine.rows.len()).find_map(|row| {
                columns.iter().enumerate().map(|(part, at)| spine.key(plan, view, part, *at, row).ok()?).collect()
            })?;
            let sample = sample.as_ref().map_or(String::new(), |parts| format!(", the events {parts:?}"));
            Some(format!(
                "no key of the spine is in the events of `{}`; for example, the spine has {requested:?}{sample}",
                view.name
            ))
        };
        spine.views(plan).into_iter().flatten().filter_map(warning).collect()
    }
}

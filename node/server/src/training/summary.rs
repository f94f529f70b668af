//! What a training set tells about its input: the times on both sides, and the rows that found no entity, with the cause.

use std::collections::BTreeMap;

use featuregrid_actors::shard::ViewReading;
use featuregrid_actors::training::{TrainingHistory, TrainingMode, ViewEvents, VisibilityCutoff};
use featuregrid_protocol::key;
use featuregrid_protocol::plan::{MissingPolicy, Plan, ViewPlan};
use featuregrid_protocol::time::Timestamp;
use featuregrid_protocol::value::ValueStatus;

use super::spine::Spine;

/// The oldest and the newest time.
pub type TimeRange = (Timestamp, Timestamp);

#[derive(Debug, Default)]
pub struct TrainingSummary {
    pub spine_times: Option<TimeRange>,
    /// The feature views and tables of the output, and those that its joined views read.
    pub views: Vec<ViewSummary>,
    /// Each view with the join keys that the spine lacks.
    pub left_out: Vec<(String, Vec<String>)>,
}

#[derive(Debug)]
pub struct ViewSummary {
    pub name: String,
    pub missing: MissingPolicy,
    /// With `missing: empty`, the rows that would be NOT_FOUND without it.
    pub not_found: usize,
    /// The rows that did not read the view.
    pub null_keys: usize,
    /// `None` for a table.
    pub event_times: Option<TimeRange>,
    /// The rows that may know no event, because they precede the first `applied_at`.
    pub before_first_applied: usize,
}

/// Collects the summary over all passes.
#[derive(Debug, Default)]
pub(super) struct SummaryBuilder {
    /// By read index, the rows that were read and those of them that were not found.
    reads: BTreeMap<usize, (usize, usize)>,
    /// By view, with the first `applied_at` of its source.
    events: Vec<(ViewEvents, Option<Timestamp>)>,
}

impl SummaryBuilder {
    pub(super) fn add_reading(&mut self, read: usize, view: &ViewPlan, reading: &ViewReading) {
        let is_expired =
            |newest| view.longest_window().is_some_and(|it| it.begins_after(newest, reading.evaluation_time));
        let is_missing = match view.missing {
            MissingPolicy::Empty => reading.newest_event.is_none_or(is_expired),
            MissingPolicy::NotFound => reading.readings.first().is_some_and(|it| it.status == ValueStatus::NotFound),
        };
        let (rows, not_found) = self.reads.entry(read).or_default();
        *rows += 1;
        *not_found += usize::from(is_missing);
    }

    /// Adds one pass over the events.
    pub(super) fn add_events(&mut self, plan: &Plan, history: &TrainingHistory) {
        let of_view = |(at, view): (usize, &ViewPlan)| {
            let mut events = history.events_of(at).clone();
            events.has_match |= self.events.get(at).is_some_and(|(earlier, _)| earlier.has_match);
            (events, history.first_applied_at(view.source))
        };
        self.events = plan.views.iter().enumerate().map(of_view).collect();
    }

    /// Also returns a warning for each view that has no value in any row.
    pub(super) fn finish(&self, plan: &Plan, spine: &Spine, known: TrainingMode) -> (TrainingSummary, Vec<String>) {
        let times = || spine.rows.iter().map(|row| row.as_of);
        let spine_times = times().min().zip(times().max());
        let mut summary = TrainingSummary { spine_times, views: Vec::new(), left_out: spine.left_out(plan) };
        let mut warnings = Vec::new();
        for (read, at) in spine.reads(plan) {
            let view = &plan.views[at];
            let (events, first_applied) = &self.events[at];
            let (rows, not_found) = self.reads.get(&read).copied().unwrap_or_default();
            let first_applied = first_applied.filter(|_| known == TrainingMode::AsKnown);
            let is_early =
                |cutoff: &VisibilityCutoff| matches!(cutoff, VisibilityCutoff::At(at) if Some(*at) < first_applied);
            let own = ViewSummary {
                name: plan.read_name(read),
                missing: view.missing,
                not_found,
                null_keys: spine.rows.len() - rows,
                event_times: events.times.filter(|_| view.table.is_none()),
                before_first_applied: spine
                    .rows
                    .iter()
                    .filter_map(|row| row.query(read))
                    .filter(|(_, it)| is_early(it))
                    .count(),
            };
            if let Some(times) = spine_times.filter(|_| rows == not_found) {
                let cause = match first_applied.filter(|_| own.before_first_applied > 0) {
                    _ if rows == 0 => format!(
                        "`{}` is null in all of them",
                        view.keys.iter().map(|(name, _)| &**name).collect::<Vec<_>>().join("` or `")
                    ),
                    _ if !events.has_match => other_keys(plan, spine, read, events),
                    Some(first) if own.event_times.is_none_or(|(oldest, _)| oldest < times.1) => format!(
                        "{} of them precede the first `applied_at`, {first}; to count events from the time at which they happened, use `--known as-happened`",
                        own.before_first_applied
                    ),
                    _ => other_times(view, times, own.event_times),
                };
                let state = if view.missing == MissingPolicy::Empty { "has no events" } else { "is NOT_FOUND" };
                warnings.push(format!("`{}` {state} in all {} rows: {cause}", own.name, spine.rows.len()));
            }
            summary.views.push(own);
        }
        (summary, warnings)
    }
}

/// Shows a key of each side, because they often differ only in spelling.
fn other_keys(plan: &Plan, spine: &Spine, read: usize, events: &ViewEvents) -> String {
    let direct = spine.views(plan).into_iter().flatten().find(|(view, _)| *view == read);
    let requested = direct.and_then(|(view, columns)| {
        let part = |row, (part, at): (usize, &usize)| spine.key(plan, &plan.views[view], part, *at, row).ok()?;
        (0..spine.rows.len())
            .find_map(|row| columns.iter().enumerate().map(|it| part(row, it)).collect::<Option<Vec<_>>>())
    });
    let mut cause = format!("no key of the spine is in the events of `{}`", plan.read_name(read));
    if let Some(requested) = requested {
        let sample = events.sample_key.as_ref().map(|sample| format!(", the events {:?}", key::parts(sample)));
        cause = format!("{cause}; for example, the spine has {requested:?}{}", sample.unwrap_or_default());
    }
    cause
}

fn other_times(view: &ViewPlan, (first, last): TimeRange, events: Option<TimeRange>) -> String {
    const ADVICE: &str = "check the years, units and zones of both";
    match events {
        Some((oldest, _)) if last <= oldest => {
            format!(
                "the spine ends at {last}, and the events begin at {oldest}; only events before a row count, so {ADVICE}"
            )
        }
        Some((_, newest)) if view.longest_window().is_some_and(|window| window.begins_after(newest, first)) => {
            format!(
                "the spine begins at {first}, more than the longest window after the last event, {newest}; {ADVICE}"
            )
        }
        Some(_) => "no row has an event of its key in the longest window before its time".to_owned(),
        None => "no key has a row of the table at its time".to_owned(),
    }
}

//! Summarizes a training set for the user: the time ranges of the spine and of the events, and how many rows found no
//! entity in each view. Warnings name the likely cause, such as mismatched keys or times.
//!
//! An event's `applied_at` is the time at which it became visible to reads. In as-known mode, a row sees only the
//! events that were applied before its cutoff. The cutoff is a time, or a *token*: the offsets of a served reply.
//!
//! The spine is the table of requested keys and times. A read index (`read`) identifies a view, or a join that reads a
//! view with its own key.
//!
//! Views are computed in *rounds*: a join whose key is a feature needs a second round, after that feature is known.

use std::collections::{BTreeMap, BTreeSet};

use featuregrid_actors::training::{HistoryFacts, QueryResult, ReplayCounts, TrainingMode, ViewEvents};
use featuregrid_protocol::key;
use featuregrid_protocol::plan::{MissingPolicy, Plan, ReadableView, ViewPlan};
use featuregrid_protocol::time::holes::{EVENTS_FOR_GAP_MIN, longest_pause};
use featuregrid_protocol::time::{Span, Timestamp};
use featuregrid_protocol::value::ValueStatus;
use serde::{Deserialize, Serialize};

use crate::results::TrainingResults;
use crate::spine::Spine;
use crate::warnings;

/// The oldest and the newest time.
pub type TimeRange = (Timestamp, Timestamp);

#[derive(Debug, Default)]
pub struct TrainingSummary {
    pub rows: usize,
    pub results: usize,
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
    /// The time range of the view's events; `None` for a table.
    pub event_times: Option<TimeRange>,
    /// The rows that may know no event, because they precede the first `applied_at`.
    pub before_first_applied: usize,
    /// The rows that were evaluated one microsecond after an event of their entity.
    pub just_after_event: usize,
}

/// Collects the summary over all rounds and all parts of the spine.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct SummaryBuilder {
    rows: usize,
    results: usize,
    times: Option<TimeRange>,
    left_out: Vec<(String, Vec<String>)>,
    /// The warnings about the spine. For a spine in parts, those of the part that has the most.
    pub(crate) warnings: Vec<String>,
    /// The counts of each view or join, by read index.
    reads: BTreeMap<usize, ReadCounts>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
struct ReadCounts {
    /// The index of the view in the plan. `None` until `add_reads` has been called for its round.
    view: Option<usize>,
    rows: usize,
    /// The rows that record a served read of other views, and so do not ask for this one.
    not_requested: usize,
    not_found: usize,
    /// The rows that precede the first `applied_at` of the view's source.
    before_first_applied: usize,
    /// The rows that precede the topic's first `applied_at`, although the topic may have events from before their time.
    before_topic: usize,
    /// The rows that lie long after the last event of the source.
    after_events: usize,
    just_after_event: usize,
    sample_key: Option<Vec<String>>,
}

impl SummaryBuilder {
    pub(crate) fn add_reading(
        &mut self,
        plan: &Plan,
        read: usize,
        QueryResult { context, readings, .. }: QueryResult<'_>,
    ) {
        let ReadableView::Stored(view) = plan.reads().readable(read) else { return };
        let is_expired =
            |newest| view.longest_window().is_some_and(|window| window.begins_after(newest, context.evaluation_time));
        let is_missing = match view.missing {
            // With `missing: empty`, the status does not reveal a missing entity, so check its newest event.
            MissingPolicy::Empty => context.newest_event.is_none_or(is_expired),
            MissingPolicy::NotFound => {
                readings.iter().next().is_some_and(|first| first.status == ValueStatus::NotFound)
            }
        };

        let counts = self.reads.entry(read).or_default();
        counts.rows += 1;
        counts.not_found += usize::from(is_missing);
        counts.just_after_event += usize::from(context.newest_event == Some(context.evaluation_time - Span::TICK));
    }

    /// Adds the reads of one round, for the spine or a part of it.
    pub(crate) fn add_reads(
        &mut self,
        plan: &Plan,
        spine: &Spine,
        reads: &[usize],
        mode: TrainingMode,
        facts: &HistoryFacts,
    ) {
        let mut of_round = BTreeMap::new();
        for (read, view) in spine.reads(plan).into_iter().filter(|(read, _)| reads.contains(read)) {
            let mut counts =
                ReadCounts { view: Some(view), sample_key: sample_key(plan, spine, read), ..ReadCounts::default() };
            counts.not_requested = spine.rows.iter().filter(|row| row.query(read).is_none()).count();
            if let Some(first) = first_applied(&plan.views[view], mode, facts) {
                counts.before_first_applied = rows_known_before(spine, read, first).count();
            }
            if let Some(period) = unapplied_period(plan, view, mode, facts) {
                counts.before_topic =
                    rows_known_before(spine, read, period.first_applied).filter(|as_of| *as_of > period.from).count();
            }
            if let Some(last) = last_event(plan, view, facts) {
                let queries = spine.rows.iter().filter_map(|row| row.query(read));
                let without_token = queries.filter(|(_, cutoff)| cutoff.known_at().is_some());
                let quiet_until = last + usual_silence(plan, view, facts);
                counts.after_events = without_token.filter(|(as_of, _)| *as_of > quiet_until).count();
            }
            of_round.insert(read, counts);
        }
        self.add(Self { reads: of_round, ..Self::default() });
    }

    /// Adds the spine or a part of it.
    pub(crate) fn add_spine(&mut self, plan: &Plan, spine: &Spine) {
        let times = || spine.rows.iter().map(|row| row.as_of);
        self.add(Self {
            rows: spine.rows.len(),
            results: TrainingResults::names(plan, spine).len(),
            times: times().min().zip(times().max()),
            left_out: spine.left_out(plan),
            warnings: warnings::about_spine(spine).into_iter().chain(spine.warnings().iter().cloned()).collect(),
            reads: BTreeMap::new(),
        });
    }

    pub(crate) fn add(&mut self, other: Self) {
        self.rows += other.rows;
        if let Some((other_oldest, other_newest)) = other.times {
            let (oldest, newest) = self.times.unwrap_or((other_oldest, other_newest));
            self.times = Some((oldest.min(other_oldest), newest.max(other_newest)));
        }
        // These two are the same for all parts of the spine, so the first part sets them.
        if self.results == 0 {
            self.results = other.results;
            self.left_out = other.left_out;
        }
        // The parts of a spine repeat warnings, such as those about deprecated features. Taking the longest list
        // instead of joining the lists avoids duplicates.
        if self.warnings.len() < other.warnings.len() {
            self.warnings = other.warnings;
        }

        for (read, added) in other.reads {
            let counts = self.reads.entry(read).or_default();
            counts.view = counts.view.or(added.view);
            counts.rows += added.rows;
            counts.not_requested += added.not_requested;
            counts.not_found += added.not_found;
            counts.before_first_applied += added.before_first_applied;
            counts.before_topic += added.before_topic;
            counts.after_events += added.after_events;
            counts.just_after_event += added.just_after_event;
            counts.sample_key = counts.sample_key.take().or(added.sample_key);
        }
    }

    /// Also returns a warning for each view that has no value in any row, or whose rows precede its events' arrival.
    pub(crate) fn finish(
        self,
        plan: &Plan,
        mode: TrainingMode,
        facts: &HistoryFacts,
        replay: &ReplayCounts,
    ) -> (TrainingSummary, Vec<String>) {
        let Self { rows, results, times: spine_times, left_out, reads, .. } = self;
        let mut summary = TrainingSummary { rows, results, spine_times, views: Vec::new(), left_out };
        let mut warnings = Vec::new();
        let mut ended_sources = BTreeSet::new();

        for (read, counts) in reads {
            let Some(at) = counts.view else { continue };
            let view = &plan.views[at];
            let events = facts.views.get(at).cloned().unwrap_or_default();
            let entry = ViewSummary {
                name: plan.reads().read_name(read),
                missing: view.missing,
                not_found: counts.not_found,
                null_keys: rows - counts.rows - counts.not_requested,
                event_times: events.times.filter(|_| view.table.is_none()),
                before_first_applied: counts.before_first_applied,
                just_after_event: counts.just_after_event,
            };

            // Explain a view that has no value in any row.
            let found_nothing = counts.rows == counts.not_found;
            if found_nothing && let Some((spine_start, spine_end)) = spine_times {
                // Name the first cause that applies.
                let cause = if counts.not_requested == rows {
                    "the reads recorded in the spine did not request it".to_owned()
                } else if counts.rows == 0 {
                    let keys: Vec<&str> = view.keys.iter().map(|(name, _)| name.as_str()).collect();
                    format!("`{}` is null in all of them", keys.join("` or `"))
                } else if !replay.matched_views.contains(&(at as u16)) {
                    other_keys(&entry.name, counts.sample_key.as_deref(), &events)
                } else if let Some(cause) = applied_too_late(&entry, first_applied(view, mode, facts), spine_end) {
                    cause
                } else {
                    other_times(view, spine_start, spine_end, entry.event_times)
                };
                let state = if view.missing == MissingPolicy::Empty {
                    "has no events for any"
                } else {
                    "is NOT_FOUND for every"
                };
                warnings.push(format!("`{}` {state} row of the spine: {cause}", entry.name));
            }

            // Warn about rows from before the topic's events were applied, unless the warning above covers them.
            let is_covered = found_nothing && entry.before_first_applied >= counts.before_topic;
            if counts.before_topic > 0
                && !is_covered
                && let Some(period) = unapplied_period(plan, at, mode, facts)
            {
                warnings.push(before_topic_warning(&entry.name, &plan.source_of(view).name, period, &counts));
            }

            // Warn one time for each source whose events end long before the spine does.
            let has_values = counts.rows > counts.not_found || view.missing == MissingPolicy::Empty;
            if counts.after_events > 0
                && has_values
                && !ended_sources.contains(&view.source)
                && let Some(last) = last_event(plan, at, facts)
            {
                ended_sources.insert(view.source);
                warnings.push(ended_source_warning(&plan.source_of(view).name, last, &counts));
            }

            summary.views.push(entry);
        }
        (summary, warnings)
    }
}

/// Explains that rows found nothing because they precede the first `applied_at`. Returns `None` if no row does, or if
/// the events also happened after the spine, so that the advice would not help.
fn applied_too_late(entry: &ViewSummary, first_applied: Option<Timestamp>, spine_end: Timestamp) -> Option<String> {
    let first = first_applied?;
    let happened_after_spine = entry.event_times.is_some_and(|(oldest, _)| oldest >= spine_end);
    if entry.before_first_applied == 0 || happened_after_spine {
        return None;
    }
    Some(format!(
        "{} of them precede the first `applied_at`, {first}; to count events from the time at which they happened, use `--known as-happened`",
        entry.before_first_applied
    ))
}

/// The warning that some rows of the spine lie in `period`, and so see none of the topic's events.
fn before_topic_warning(view: &str, source: &str, period: UnappliedPeriod, counts: &ReadCounts) -> String {
    format!(
        "{} rows of `{}` precede the first `applied_at` of `{}`, {}, and so lack the events that arrived later; to count events from the time at which they happened, use `--known as-happened`",
        counts.before_topic, view, source, period.first_applied
    )
}

/// The warning that some rows of the spine lie long after `last`, the last event of `source`.
fn ended_source_warning(source: &str, last: Timestamp, counts: &ReadCounts) -> String {
    let rows =
        if counts.after_events == 1 { "1 row is".to_owned() } else { format!("{} rows are", counts.after_events) };
    let advice = "if the files end too early, these windows lack events: add newer files, or remove the rows";
    format!("{rows} more than an hour after the last event of `{source}`, {last}; {advice}")
}

/// The time of the last event of a view's source. `None` for a table, and for an event history, whose completeness is
/// checked separately.
fn last_event(plan: &Plan, view: usize, facts: &HistoryFacts) -> Option<Timestamp> {
    let source = plan.views[view].source;
    // An event history is recognized by the `applied_at` of its records.
    if plan.sources.has_table_log(source) || facts.first_applied_from_log(source).is_some() {
        return None;
    }

    let partitions = facts.partitions.iter().filter(|(id, _)| id.source() == source).map(|(_, span)| span.end.max);
    let newest_of_view = facts.views.get(view).and_then(|events| events.times).map(|(_, newest)| newest);
    partitions.chain(newest_of_view).max().filter(|last| *last > Timestamp::MIN)
}

/// How long the source of a view may have no event without its files looking cut off.
fn usual_silence(plan: &Plan, view: usize, facts: &HistoryFacts) -> Span {
    let partitions = facts.partitions.iter().filter(|(id, _)| id.source() == plan.views[view].source);
    let records: u64 = partitions.filter_map(|(_, span)| Some(span.end.next - span.first?.0)).sum();
    let times = facts.views.get(view).and_then(|events| events.times).filter(|_| records >= EVENTS_FOR_GAP_MIN);
    longest_pause(times.map_or(Span(0), |(oldest, newest)| Span((newest - oldest).0 / records as i64)))
}

fn first_applied(view: &ViewPlan, mode: TrainingMode, facts: &HistoryFacts) -> Option<Timestamp> {
    facts.first_applied_at(view.source).filter(|_| mode == TrainingMode::AsKnown)
}

/// The evaluation times of the rows that know only what was applied before `time`.
fn rows_known_before(spine: &Spine, read: usize, time: Timestamp) -> impl Iterator<Item = Timestamp> {
    let queries = spine.rows.iter().filter_map(move |row| row.query(read));
    queries.filter(move |(_, cutoff)| cutoff.known_at().is_some_and(|at| at < time)).map(|(as_of, _)| as_of)
}

/// The period in which a topic may have events, but none of them has been applied yet. For example, if a cluster starts
/// on 10 May and reads a topic that begins on 3 May, an as-known row of 7 May sees none of the topic's events.
#[derive(Clone, Copy)]
struct UnappliedPeriod {
    /// The start of the period. Any earlier events come from an import.
    from: Timestamp,
    first_applied: Timestamp,
}

fn unapplied_period(plan: &Plan, at: usize, mode: TrainingMode, facts: &HistoryFacts) -> Option<UnappliedPeriod> {
    let view = &plan.views[at];
    if mode != TrainingMode::AsKnown || plan.sources.has_table_log(view.source) {
        return None;
    }
    let (oldest, _) = facts.views.get(at)?.times?;
    let from = plan.source_of(view).past.import.as_ref().map_or(oldest, |import| oldest.max(import.until()));
    Some(UnappliedPeriod { from, first_applied: facts.first_applied_from_log(view.source)? })
}

/// The first non-null key that the spine has for a read. `None` for a join with a `key`.
fn sample_key(plan: &Plan, spine: &Spine, read: usize) -> Option<Vec<String>> {
    let (view, columns) = spine.views(plan).into_iter().flatten().find(|(view, _)| *view == read)?;
    let key_of_row = |row: usize| {
        let mut key = Vec::new();
        for (part, column) in columns.iter().enumerate() {
            let Ok(Some(text)) = spine.with_key(plan, &plan.views[view], part, *column, row, str::to_owned) else {
                return None;
            };
            key.push(text);
        }
        Some(key)
    };
    (0..spine.rows.len()).find_map(key_of_row)
}

/// Explains that no keys match, with an example from each side, because they often differ only in spelling.
fn other_keys(view: &str, requested: Option<&[String]>, events: &ViewEvents) -> String {
    let mut cause = format!("none of the spine's keys occur in the events of `{view}`");
    if let Some(requested) = requested {
        let sample = events.sample_key.as_ref().map(|sample| format!(", and the events have {:?}", key::parts(sample)));
        cause = format!("{cause}; for example, the spine has {requested:?}{}", sample.unwrap_or_default());
    }
    cause
}

/// Explains that the times of the spine, `first` to `last`, do not match those of the events.
fn other_times(view: &ViewPlan, first: Timestamp, last: Timestamp, events: Option<TimeRange>) -> String {
    const ADVICE: &str = "check the years, units and zones of both";
    match events {
        Some((oldest, _)) if last <= oldest => {
            format!(
                "the spine ends at {last}, and the events begin at {oldest}; only events before a row's time are counted, so {ADVICE}"
            )
        }
        Some((_, newest)) if view.longest_window().is_some_and(|window| window.begins_after(newest, first)) => {
            format!(
                "the spine begins at {first}, more than the longest window after the last event, {newest}; {ADVICE}"
            )
        }
        Some(_) => "no row has an event for its key in the longest window before its time".to_owned(),
        None => "no key has a table row at the requested time".to_owned(),
    }
}

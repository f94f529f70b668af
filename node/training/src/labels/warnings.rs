//! Tells the user why a label is null, or may be too low.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::ops::Range;

use featuregrid_protocol::limits::BUCKETS_MAX;
use featuregrid_protocol::plan::{ExactLimits, LatePolicy, Operator, SourcePlan};
use featuregrid_protocol::time::Timestamp;
use featuregrid_protocol::time::holes::HOLE_MIN;

use super::doubts::{DoubtScope, DoubtfulPeriod};
use super::known_times::{EVENTS_MIN, KnownTimes, SourceExtent, WindowKnowledge};
use super::periods::PeriodSet;

const ADVICE: &str = "add the missing events, or confirm with --labels-complete that there are none in that time";
/// A warning names at most this many periods.
const LISTED_MAX: usize = 5;

pub(super) struct LabelWarnings<'a> {
    pub(super) label: &'a str,
    pub(super) source: &'a str,
    /// The parent of a derived source, or else the source itself.
    pub(super) root_source: &'a SourcePlan,
    pub(super) extent: &'a SourceExtent,
    pub(super) known: &'a KnownTimes,
    pub(super) confirmed: &'a PeriodSet,
}

impl LabelWarnings<'_> {
    /// `windows` are those of all rows.
    pub(super) fn about_silences(&self, windows: impl Iterator<Item = Range<Timestamp>>) -> Option<String> {
        let Self { label, source, known, .. } = self;
        let (rows, doubtful) = count_and_unite(windows.filter(|window| known.of(window) == WindowKnowledge::Doubtful));
        let reached = known.unconfirmed_silences.iter().filter(|silence| doubtful.overlaps(silence));
        let reached = BTreeSet::from_iter(reached.map(|silence| (silence.start, silence.end)));

        let describe = |(start, end): (Timestamp, Timestamp)| {
            let text = if start == Timestamp::MIN { format!("before {end}") } else { format!("from {start} to {end}") };
            (start..end, text)
        };
        let silences = list_longest(reached.into_iter().map(describe).collect())?;
        Some(format!(
            "the label `{label}` is null in {rows} rows whose window overlaps a long period without events in `{source}` or in one of its partitions: {silences}; {ADVICE}"
        ))
    }

    /// Warns if events may be missing in the windows of the rows that have a label.
    pub(super) fn about_labelled_rows(&self, windows: impl Iterator<Item = Range<Timestamp>> + Clone) -> Vec<String> {
        let Self { extent, known, confirmed, .. } = self;
        let labelled = windows.filter(|window| known.of(window) == WindowKnowledge::Known);
        if labelled.clone().next().is_none() {
            return Vec::new();
        }

        let unconfirmed = labelled.filter(|window| !confirmed.covers(window));
        let has_few_events = extent.counted_events < EVENTS_MIN;
        let about_few_events = has_few_events.then(|| self.about_few_events(unconfirmed.clone())).flatten();
        let about_dips = self.about_dips(unconfirmed);
        // No confirmed period dismisses left-out records, because their times are unknown.
        let warnings = [self.about_late_records(), self.about_unusable_records(), about_few_events, about_dips];
        warnings.into_iter().flatten().collect()
    }

    fn about_few_events(&self, windows: impl Iterator<Item = Range<Timestamp>>) -> Option<String> {
        let Self { label, source, .. } = self;
        let Range { start, end } =
            windows.reduce(|all, window| all.start.min(window.start)..all.end.max(window.end))?;
        (end - start > HOLE_MIN).then(|| format!(
            "the label `{label}` may be too low: it counts fewer than {EVENTS_MIN} events of `{source}` from {start} to {end}, which are too few to show whether some are missing; {ADVICE}"
        ))
    }

    fn doubts(&self) -> impl Iterator<Item = &DoubtfulPeriod> {
        let has_enough_events = self.extent.counted_events >= EVENTS_MIN;
        let doubts = self.extent.doubts.iter();
        let meaningful = doubts.filter(move |doubt| has_enough_events || doubt.scope != DoubtScope::Counted);
        // The edge of a silence has few events too, but those are not in doubt.
        meaningful.filter(|doubt| !self.known.is_edge_of_silence(&doubt.period))
    }

    /// The times with suspiciously few events that the user has not confirmed.
    pub(super) fn dips(&self) -> PeriodSet {
        self.doubts().flat_map(|doubt| self.extent.unconfirmed(&doubt.period, self.confirmed)).collect()
    }

    fn about_dips(&self, windows: impl Iterator<Item = Range<Timestamp>>) -> Option<String> {
        let Self { label, source, extent, confirmed, .. } = self;
        let dips = self.dips();
        let (rows, doubtful) = count_and_unite(windows.filter(|window| dips.overlaps(window)));

        let is_reached = |period| extent.unconfirmed(period, confirmed).iter().any(|part| doubtful.overlaps(part));
        let reached = self.doubts().filter(|doubt| is_reached(&doubt.period));
        let periods = list_longest(reached.map(|doubt| (doubt.period.clone(), doubt.to_string())).collect())?;
        Some(format!(
            "the label `{label}` may be too low in {rows} rows whose window overlaps a dip in the events that it counts from `{source}`: {periods}; these rows have the flag `partial_coverage`; {ADVICE}"
        ))
    }

    fn about_late_records(&self) -> Option<String> {
        let Self { label, root_source: SourcePlan { name: source, late_policy, .. }, extent, .. } = self;
        let late = extent.left_out.late;
        let replay = match late_policy {
            LatePolicy::Drop => "`late_policy: drop` did not store them, so import that period again",
            LatePolicy::DeadLetter | LatePolicy::SideOutput => {
                "admit them with `featuregrid dlq replay --reason late`, on each node unless `kafka.dead_letters` is set"
            }
        };
        (late > 0).then(|| format!(
            "the label `{label}` may be too low, because {late} records of `{source}` were late, and are not counted; {replay}, or provide the complete events as files with `--order time`; this number includes the records that were erased, sent again, or replayed before `featuregrid upgrade`"
        ))
    }

    fn about_unusable_records(&self) -> Option<String> {
        let Self { label, root_source: SourcePlan { name: source, .. }, extent, .. } = self;
        let unusable = extent.left_out.unusable;
        (unusable > 0).then(|| format!(
            "the label `{label}` may be too low, because {unusable} records of `{source}` became dead letters, including any replays that failed; `featuregrid dlq ls` shows why; admit those from an imported period with `featuregrid dlq replay --reason before_import`, and send corrected events for the others, which does not lower this number"
        ))
    }

    /// Warns of a label whose operator may have estimated its values. `largest` is the largest value of a count.
    pub(super) fn about_estimates(&self, operator: Operator, limits: ExactLimits, largest: i128) -> Option<String> {
        let Self { label, extent, .. } = self;
        let distinct = limits.distinct;
        match operator {
            // The estimate of a count just above the limit may lie somewhat below it.
            Operator::DistinctCount if largest * 5 > i128::from(distinct) * 4 => Some(format!(
                "the label `{label}` reaches {largest}, and is an estimate above {distinct} distinct values; raise `exact_up_to` of its feature"
            )),
            Operator::Percentile(_) | Operator::Median | Operator::AnomalyCount(_) | Operator::AnomalyRate(_)
                if extent.counted_events >= BUCKETS_MAX as u64 =>
            {
                Some(format!(
                    "the label `{label}` is an estimate in any window with more than {BUCKETS_MAX} distinct numbers; for exact labels, use an aggregate such as `mean` or `max`"
                ))
            }
            _ => None,
        }
    }

    /// Warns of the `rows` with the flag `inexact_input`. `fields` are those that the label reads.
    pub(super) fn about_flags(&self, rows: usize, fields: &BTreeSet<&str>) -> Option<String> {
        let Self { label, source, .. } = self;
        let fields = Vec::from_iter(fields.iter().map(|field| format!("`{field}`"))).join(" or ");
        let cause =
            if fields.is_empty() { "an approximate lookup".to_owned() } else { format!("a null or unusable {fields}") };
        (rows > 0).then(|| format!(
            "the label `{label}` may be wrong in {rows} rows with the flag `inexact_input`, whose windows have events of `{source}` with {cause}; correct these events, or exclude them in the `where` of the label's feature, for example with `!is_null(FIELD)`"
        ))
    }
}

/// The number of `windows`, and their union.
fn count_and_unite(windows: impl Iterator<Item = Range<Timestamp>>) -> (usize, PeriodSet) {
    let mut count = 0;
    let union = windows.inspect(|_| count += 1).collect();
    (count, union)
}

/// Joins the descriptions of the longest periods, without those that overlap a longer one. `None` if there are none.
fn list_longest(mut periods: Vec<(Range<Timestamp>, String)>) -> Option<String> {
    periods.sort_by_key(|(period, _)| Reverse(period.end - period.start));
    let mut longer = PeriodSet::default();
    let mut distinct = Vec::new();
    for (period, text) in periods {
        if !longer.overlaps(&period) {
            longer.add(period);
            distinct.push(text);
        }
    }

    let unlisted = distinct.len().saturating_sub(LISTED_MAX);
    let mut texts = Vec::from_iter(distinct.into_iter().take(LISTED_MAX));
    texts.extend((unlisted > 0).then(|| format!("and {unlisted} shorter ones")));
    (!texts.is_empty()).then(|| texts.join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn longest_periods_come_first_without_their_parts() {
        let list = |periods: &[Range<i64>]| {
            let describe = |it: &Range<i64>| (Timestamp(it.start)..Timestamp(it.end), format!("{it:?}"));
            list_longest(periods.iter().map(describe).collect())
        };
        assert_eq!(list(&[]), None);
        assert_eq!(list(&[0..1, 5..9, 6..7]).unwrap(), "5..9, 0..1");
        let many = Vec::from_iter((0..7).map(|number| number..number + 1));
        assert_eq!(list(&many).unwrap(), "0..1, 1..2, 2..3, 3..4, 4..5, and 2 shorter ones");
    }
}

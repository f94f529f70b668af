//! The expected state at one control index and token, and the expected results of reads there.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use featuregrid_protocol::ids::{ControlIndex, PartitionId, SourceId};
use featuregrid_protocol::limits;
use featuregrid_protocol::plan::MissingPolicy;
use featuregrid_protocol::plan::{FeaturePlan, LadderPlan, Plan, ViewPlan, Window, WindowShift};
use featuregrid_protocol::position::{OffsetVector, PartitionCounters};
use featuregrid_protocol::request::TypedRequestValue;
use featuregrid_protocol::time::{Span, Timestamp};
use featuregrid_protocol::value::{EdgePrecision, FeatureReading, Value, ValueStatus};

use crate::ReferenceError;
use crate::coverage::is_partial;
use crate::derived;
use crate::feature;
use crate::fold::ReferenceFold;
use crate::judge::ReferenceRow;
use crate::window;

/// The bounds of a window at one evaluation time.
#[derive(Clone, Copy)]
struct WindowBounds {
    start: Timestamp,
    /// Exclusive.
    end: Timestamp,
    /// The start was rounded because its hop has more rows than are stored individually.
    rounded: bool,
    /// The window may have begun before `start`.
    is_truncated: bool,
}

impl From<(Timestamp, Timestamp)> for WindowBounds {
    fn from((start, end): (Timestamp, Timestamp)) -> Self {
        Self { start, end, rounded: false, is_truncated: false }
    }
}

impl WindowBounds {
    /// The bounds of `window` at time `at`, given the event times of the rows.
    fn of(window: Window, at: Timestamp, times: impl Iterator<Item = Timestamp>) -> Self {
        if let Window::Exact { span, hop } = window {
            let (start, rounded) = window::begin_exact((span, hop), at, times);
            return Self { rounded, ..Self::from((start, at)) };
        }
        let edges = window::edges(window, at, times);
        Self { is_truncated: window::is_truncated(window, at, edges), ..Self::from(edges) }
    }
}

/// The requested evaluation time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReferenceAsOf {
    At(Timestamp),
    /// The clock of the node that received the request; an event slightly ahead of it is still seen.
    Now(Timestamp),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReferenceEvent {
    pub key: Vec<u8>,
    pub ts: Timestamp,
    pub partition: PartitionId,
    pub offset: u64,
    /// The index of the event among the rows of its record.
    pub row: usize,
}

/// The expected result of reading one view.
#[derive(Clone, Debug, PartialEq)]
pub struct ReferenceAnswer {
    /// The effective evaluation time.
    pub evaluation_time: Timestamp,
    /// Whether it was rounded.
    pub edge: EdgePrecision,
    /// One per feature of the view, in order of definition, then one per derived feature.
    pub readings: Vec<FeatureReading>,
}

/// F(control log cut at an index, a token).
#[derive(Clone, Debug)]
pub struct ReferenceState<'a> {
    plan: &'a Arc<Plan>,
    fold: &'a ReferenceFold,
    v: OffsetVector,
}

impl<'a> ReferenceState<'a> {
    pub(crate) fn new(plan: &'a Arc<Plan>, fold: &'a ReferenceFold, v: OffsetVector) -> Self {
        Self { plan, fold, v }
    }

    /// The definitions in force.
    #[must_use]
    pub fn plan(&self) -> &'a Arc<Plan> {
        self.plan
    }

    /// T(v) of a source: its largest accepted event time; [`Timestamp::MIN`] if none.
    #[must_use]
    pub fn t_max(&self, source: SourceId) -> Timestamp {
        self.fold.t_max(&self.v, source)
    }

    /// Counters of the records below the token, per partition.
    #[must_use]
    pub fn accounting(&self) -> BTreeMap<PartitionId, PartitionCounters> {
        self.fold.accounting(&self.v)
    }

    /// The accounting of all partitions together.
    #[must_use]
    pub fn totals(&self) -> PartitionCounters {
        let mut totals = PartitionCounters::default();
        for counters in self.accounting().values() {
            totals += counters;
        }
        totals
    }

    /// Number of rows ever applied to the view: its records less rejected ones and duplicates.
    ///
    /// # Errors
    /// [`ReferenceError::UnknownView`] when the plan has no such view.
    pub fn applied(&self, view: &str) -> Result<u64, ReferenceError> {
        let id = self.view(view)?.id;
        let taken = self.totals().views.get(&id).map_or(0, |counters| counters.rows - counters.rejected);
        Ok(taken - self.fold.duplicates(&self.v, id))
    }

    /// Number of records that matched the view but were dropped for a duplicate event id.
    ///
    /// # Errors
    /// [`ReferenceError::UnknownView`] when the plan has no such view.
    pub fn duplicates(&self, view: &str) -> Result<u64, ReferenceError> {
        Ok(self.fold.duplicates(&self.v, self.view(view)?.id))
    }

    /// [`ReferenceState::applied`] for the keys whose canonical bytes satisfy `holds`, such as those of one range.
    ///
    /// # Errors
    /// [`ReferenceError::UnknownView`] when the plan has no such view.
    pub fn rows(&self, view: &str, holds: impl Fn(&[u8]) -> bool) -> Result<u64, ReferenceError> {
        let keys = self.fold.keys(self.view(view)?.id);
        let visible = |rows: &[ReferenceRow]| {
            rows.iter().filter(|row| row.backfill.is_none() && row.at.offset < self.v.get(row.at.partition)).count()
        };
        Ok(keys.into_iter().flatten().filter(|(key, _)| holds(key)).map(|(_, rows)| visible(rows) as u64).sum())
    }

    /// The canonical key bytes of every key with a row in the view, in ascending order.
    ///
    /// # Errors
    /// [`ReferenceError::UnknownView`] when the plan has no such view.
    pub fn keys(&self, view: &str) -> Result<impl Iterator<Item = &'a [u8]> + '_, ReferenceError> {
        let keys = self.fold.keys(self.view(view)?.id);
        let visible = |rows: &[ReferenceRow]| rows.iter().any(|row| self.has_row(row));
        Ok(keys.into_iter().flatten().filter(move |(_, rows)| visible(rows)).map(|(key, _)| key.as_slice()))
    }

    /// The events that a view has accepted, without duplicates.
    ///
    /// # Errors
    /// [`ReferenceError::UnknownView`] when the plan has no such view.
    pub fn events(&self, view: &str) -> Result<Vec<ReferenceEvent>, ReferenceError> {
        let keys = self.fold.keys(self.view(view)?.id).into_iter().flatten();
        let rows = keys.flat_map(|(key, rows)| {
            rows.iter().filter(|row| row.backfill.is_none()).map(move |row| (key, row.ts, row.at))
        });
        let visible = rows.filter(|(_, _, at)| at.offset < self.v.get(at.partition));
        Ok(visible
            .map(|(key, ts, at)| ReferenceEvent {
                key: key.clone(),
                ts,
                partition: at.partition,
                offset: at.offset,
                row: at.row,
            })
            .collect())
    }

    /// The expected result of a read without request values. `key` is in canonical bytes, see
    /// [`featuregrid_protocol::key::encode`].
    ///
    /// # Errors
    /// [`ReferenceError::UnknownView`] when the plan has no such view.
    pub fn read(&self, view: &str, key: &[u8], as_of: ReferenceAsOf) -> Result<ReferenceAnswer, ReferenceError> {
        self.read_with(view, key, as_of, &[])
    }

    /// Like [`ReferenceState::read`], with request values in the view's order of declaration. Missing values are null.
    ///
    /// # Errors
    /// [`ReferenceError::UnknownView`] when the plan has no such view.
    pub fn read_with(
        &self,
        view: &str,
        key: &[u8],
        as_of: ReferenceAsOf,
        request_values: &[TypedRequestValue],
    ) -> Result<ReferenceAnswer, ReferenceError> {
        self.answer(view, key, as_of, request_values, false)
    }

    /// The expected result in an "as it happened" training set: every row counts regardless of its arrival time, and
    /// `as_of` is exact however old it is.
    ///
    /// # Errors
    /// [`ReferenceError::UnknownView`] when the plan has no such view.
    pub fn read_as_happened(
        &self,
        view: &str,
        key: &[u8],
        as_of: Timestamp,
    ) -> Result<ReferenceAnswer, ReferenceError> {
        self.answer(view, key, ReferenceAsOf::At(as_of), &[], true)
    }

    fn answer(
        &self,
        view: &str,
        key: &[u8],
        as_of: ReferenceAsOf,
        request_values: &[TypedRequestValue],
        is_exact: bool,
    ) -> Result<ReferenceAnswer, ReferenceError> {
        let view = self.view(view)?;
        let rows = self.fold.keys(view.id).and_then(|keys| keys.get(key)).map_or(&[][..], Vec::as_slice);
        let visible: Vec<&ReferenceRow> = rows.iter().filter(|row| self.has_row(row)).collect();
        let ladders: Vec<Vec<&ReferenceRow>> =
            view.ladders.iter().map(|ladder| self.rows_of(ladder, &visible)).collect();

        let source = &self.plan.sources[view.source];
        // Without compaction, no evaluation time is out of range or rounded.
        let t_max = if is_exact { Timestamp::MIN } else { self.t_max(view.source) };
        let without_value = |status, t| {
            let partial = view.features.iter().map(|feature| is_partial(self.plan, view, feature, t));
            with_derived(view, partial.map(|partial| without_value(status, partial)).collect(), request_values, false)
        };
        let requested = requested(&ladders, as_of, source.max_skew);
        if requested < t_max - source.slack {
            // Report the requested time, not one adjusted to the key's newest event.
            let (ReferenceAsOf::At(evaluation_time) | ReferenceAsOf::Now(evaluation_time)) = as_of;
            return Ok(ReferenceAnswer {
                evaluation_time,
                edge: EdgePrecision::Exact,
                readings: without_value(ValueStatus::OutOfRange, evaluation_time),
            });
        }
        let raw_for = limits::SLACK_EXACT.min(source.slack);
        let settled = |requested: Timestamp| {
            let is_rounded =
                !is_exact && ladders.iter().any(|rows| newest_tiled(rows, t_max - raw_for) >= Some(requested));
            if is_rounded {
                (crate::timestamp::floor(requested, limits::EVALUATION_TIME_STEP), EdgePrecision::Rounded)
            } else {
                (requested, EdgePrecision::Exact)
            }
        };
        let (evaluation_time, edge) = settled(requested);
        // A feature that excludes the current event is evaluated one tick earlier.
        let before = Some(requested - Span::TICK).filter(|before| *before >= t_max - source.slack).map(settled);
        let is_used = view.features.iter().any(|feature| feature.shift == WindowShift::Current);
        let is_edge_rounded =
            edge == EdgePrecision::Rounded || is_used && before.is_some_and(|(_, edge)| edge == EdgePrecision::Rounded);
        let shown_edge = if is_edge_rounded { EdgePrecision::Rounded } else { EdgePrecision::Exact };

        let found = view.ladders.iter().zip(&ladders).flat_map(|(ladder, rows)| {
            let tail = longest_tail(ladder, rows, evaluation_time);
            rows.iter().filter(move |row| tail <= row.ts && row.ts < evaluation_time)
        });
        let newest = found.map(|row| row.ts).max();
        if newest.is_none() && view.missing == MissingPolicy::NotFound {
            return Ok(ReferenceAnswer {
                evaluation_time,
                edge: shown_edge,
                readings: without_value(ValueStatus::NotFound, evaluation_time),
            });
        }
        // Only tiles are known at a rounded evaluation time, so the maximum age is not checked.
        let too_old = newest.filter(|newest| {
            edge == EdgePrecision::Exact && view.max_age.is_some_and(|max_age| evaluation_time - *newest > max_age)
        });
        let is_aged = |feature: &FeaturePlan| {
            let tail = feature.reach().map(|it| crate::timestamp::floor(evaluation_time - it.span, it.hop));
            too_old.is_some() && (view.missing == MissingPolicy::NotFound || too_old >= tail)
        };
        // Cache the bounds: features share windows, and finding the start of a month or session is slow.
        let mut known: Vec<((usize, Window, Timestamp), WindowBounds)> = Vec::new();
        let mut bounds = |feature: &FeaturePlan, window: Window| {
            let at = match feature.shift {
                WindowShift::Nothing => evaluation_time,
                WindowShift::Current => before?.0,
                WindowShift::Back(back) => {
                    return Some(WindowBounds::from(window::edges_back(window, back, evaluation_time)));
                }
            };
            let requested = (feature.ladder, window, at);
            let found = known.iter().find(|(other, _)| *other == requested).map(|(_, bounds)| *bounds);
            let times = ladders.get(feature.ladder).into_iter().flatten().map(|row| row.ts);
            let bounds = found.unwrap_or_else(|| WindowBounds::of(window, at, times));
            known.extend(found.is_none().then_some((requested, bounds)));
            Some(bounds)
        };
        let readings = view.features.iter().map(|feature| {
            let rows = ladders.get(feature.ladder).map_or(&[][..], Vec::as_slice);
            let baseline = feature.operator.baseline().and_then(|baseline| bounds(feature, baseline.window));
            let partial = is_partial(self.plan, view, feature, evaluation_time);
            let reading = match bounds(feature, feature.window) {
                None => self::without_value(ValueStatus::OutOfRange, partial),
                Some(own) => self.feature(view, feature, rows, own, baseline, partial),
            };
            defaulted(reading, feature)
        });
        let readings = with_derived(view, readings.collect(), request_values, is_edge_rounded);
        // Results that depend only on request values are not subject to the maximum age.
        let readings = readings.into_iter().enumerate();
        let readings = readings.map(|(result, reading)| aged(reading, derived::depends_on(view, result, &is_aged)));
        Ok(ReferenceAnswer { evaluation_time, edge: shown_edge, readings: readings.collect() })
    }

    fn has_row(&self, row: &ReferenceRow) -> bool {
        row.at.offset < self.v.get(row.at.partition) && !row.is_erased
    }

    fn view(&self, name: &str) -> Result<&'a ViewPlan, ReferenceError> {
        self.plan
            .views
            .iter()
            .find(|view| view.name == name)
            .ok_or_else(|| ReferenceError::UnknownView { index: self.plan.index, view: name.to_owned() })
    }

    /// The rows of a ladder: those since the activation of its first column, the row count.
    fn rows_of<'r>(&self, ladder: &LadderPlan, visible: &[&'r ReferenceRow]) -> Vec<&'r ReferenceRow> {
        let since = ladder.columns.first().map_or(self.plan.index, |column| column.since);
        visible.iter().filter(|row| self.fold.follows(row, since)).copied().collect()
    }

    fn feature(
        &self,
        view: &ViewPlan,
        feature: &FeaturePlan,
        rows: &[&ReferenceRow],
        own: WindowBounds,
        baseline: Option<WindowBounds>,
        partial: bool,
    ) -> FeatureReading {
        let column = view.ladders[feature.ladder].columns[feature.column];
        let measure = &view.measures[column.measure];
        let inputs = |WindowBounds { start, end, .. }: WindowBounds| -> Vec<crate::list::OrderedInput> {
            rows.iter()
                .filter(|row| start <= row.ts && row.ts < end && self.fold.follows(row, column.since))
                .filter_map(|row| Some((row.ts, row.at, row.input(measure.id)?.clone())))
                .collect()
        };
        let reaches = || [own].into_iter().chain(baseline);
        // Implied by `partial` if the rule for coverage is sound. If it is not, the product's flag differs.
        let lacks_row = |WindowBounds { start, end, .. }: WindowBounds| {
            column.since > ControlIndex(0)
                && rows.iter().any(|row| start <= row.ts && row.ts < end && !self.fold.follows(row, column.since))
        };
        let query = feature::FeatureQuery {
            operator: feature.operator,
            items: measure.items(),
            field: feature.field.clone(),
            exact_up_to: measure.exact_up_to,
            window: feature.window,
            end: own.end,
            baseline: baseline.map_or((own.end, Vec::new()), |baseline| (baseline.end, inputs(baseline))),
            partial_coverage: partial || reaches().any(|reach| reach.is_truncated || lacks_row(reach)),
            rounded: reaches().any(|reach| reach.rounded),
        };
        feature::answer(&query, inputs(own))
    }
}

/// The evaluation time before rounding.
fn requested(ladders: &[Vec<&ReferenceRow>], as_of: ReferenceAsOf, max_skew: Span) -> Timestamp {
    match as_of {
        ReferenceAsOf::At(t) => t,
        ReferenceAsOf::Now(clock) => match ladders.iter().flatten().map(|row| row.ts).max() {
            Some(newest) if newest - clock <= max_skew => clock.max(newest + Span::TICK),
            _ => clock,
        },
    }
}

/// Appends the derived features to the readings.
fn with_derived(
    view: &ViewPlan,
    mut readings: Vec<FeatureReading>,
    request_values: &[TypedRequestValue],
    is_time_rounded: bool,
) -> Vec<FeatureReading> {
    for derived in &view.derived {
        readings.push(derived::answer(view, derived, &readings, request_values, is_time_rounded));
    }
    readings
}

/// Replaces a null value with the feature's default.
fn defaulted(reading: FeatureReading, feature: &FeaturePlan) -> FeatureReading {
    match &feature.default {
        Some(default) if reading.status == ValueStatus::NullValue => FeatureReading {
            value: feature::default(feature.operator, default),
            status: ValueStatus::Defaulted,
            ..reading
        },
        _ => reading,
    }
}

/// Marks an old reading and keeps its value. The statuses for defaults and overflow take precedence.
fn aged(reading: FeatureReading, is_outside: bool) -> FeatureReading {
    match reading.status {
        ValueStatus::Present | ValueStatus::NullValue if is_outside => {
            FeatureReading { status: ValueStatus::OutsideMaxAge, ..reading }
        }
        _ => reading,
    }
}

/// A feature without a value, for a reason that all features of the view share.
fn without_value(status: ValueStatus, partial_coverage: bool) -> FeatureReading {
    FeatureReading { value: Value::Null, status, inexact_input: false, partial_coverage, rounded: false }
}

/// The start of a ladder's longest window at `t`. A key is found if it has a row in that window.
fn longest_tail(ladder: &LadderPlan, rows: &[&ReferenceRow], t: Timestamp) -> Timestamp {
    match ladder.levels.last() {
        Some(level) if ladder.exact => window::begin_exact((level.span, level.hop), t, rows.iter().map(|row| row.ts)).0,
        Some(level) if !ladder.lifetime => {
            let edge = crate::timestamp::floor(t - level.span, level.hop);
            ladder.quarters.map_or(edge, |quarters| crate::calendar::begin(quarters, edge + level.hop - Span::TICK))
        }
        _ => Timestamp::MIN,
    }
}

/// The newest event time that is no longer raw. The newest [`limits::RAW_ROWS_MAX`] rows in the total order are raw,
/// unless they are older than `raw_since`.
fn newest_tiled(rows: &[&ReferenceRow], raw_since: Timestamp) -> Option<Timestamp> {
    let mut newest_first: Vec<&&ReferenceRow> = rows.iter().collect();
    newest_first.sort_by_key(|row| std::cmp::Reverse((row.ts, row.at)));
    let raw: BTreeSet<_> =
        newest_first.iter().take(limits::RAW_ROWS_MAX).filter(|row| row.ts >= raw_since).map(|row| row.at).collect();
    newest_first.iter().filter(|row| !raw.contains(&row.at)).map(|row| row.ts).max()
}

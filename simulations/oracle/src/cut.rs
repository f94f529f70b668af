//! The expected state at one control index and token, and the expected results of reads there.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use featuregrid_protocol::ids::{ControlIndex, PartitionId, SourceId};
use featuregrid_protocol::limits;
use featuregrid_protocol::plan::{FeaturePlan, LadderPlan, Plan, ViewPlan, Window, WindowShift};
use featuregrid_protocol::position::{OffsetVector, PartitionCounters};
use featuregrid_protocol::request::TypedRequestValue;
use featuregrid_protocol::time::{Span, Timestamp};
use featuregrid_protocol::value::{EdgePrecision, FeatureReading, Value, ValueStatus};

use crate::OracleError;
use crate::derived;
use crate::feature;
use crate::fold::Fold;
use crate::judge::Row;
use crate::window;

/// The bounds of a window at one evaluation time.
#[derive(Clone, Copy)]
struct Reach {
    start: Timestamp,
    /// Exclusive.
    end: Timestamp,
    /// The start was rounded because its hop has more rows than are stored individually.
    rounded: bool,
    /// The window may have begun before `start`.
    is_cut: bool,
}

impl From<(Timestamp, Timestamp)> for Reach {
    fn from((start, end): (Timestamp, Timestamp)) -> Self {
        Self { start, end, rounded: false, is_cut: false }
    }
}

impl Reach {
    /// The bounds of `window` at time `at`, given the event times of the rows.
    fn of(window: Window, at: Timestamp, times: impl Iterator<Item = Timestamp>) -> Self {
        if let Window::Exact { span, hop } = window {
            let (start, rounded) = window::begin_exact((span, hop), at, times);
            return Self { rounded, ..Self::from((start, at)) };
        }
        let edges = window::edges(window, at, times);
        Self { is_cut: window::is_cut(window, at, edges), ..Self::from(edges) }
    }
}

/// The requested evaluation time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AsOf {
    At(Timestamp),
    /// The clock of the node that received the request; an event slightly ahead of it is still seen.
    Now(Timestamp),
}

/// The expected result of reading one view.
#[derive(Clone, Debug, PartialEq)]
pub struct Answer {
    /// The effective evaluation time.
    pub instant: Timestamp,
    /// Whether it was rounded.
    pub edge: EdgePrecision,
    /// One per feature of the view, in order of definition, then one per derived feature.
    pub readings: Vec<FeatureReading>,
}

/// F(control log cut at an index, a token).
#[derive(Clone, Debug)]
pub struct Cut<'a> {
    plan: &'a Arc<Plan>,
    fold: &'a Fold,
    v: OffsetVector,
}

impl<'a> Cut<'a> {
    pub(crate) fn new(plan: &'a Arc<Plan>, fold: &'a Fold, v: OffsetVector) -> Self {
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
    /// [`OracleError::UnknownView`] when the plan has no such view.
    pub fn applied(&self, view: &str) -> Result<u64, OracleError> {
        let id = self.view(view)?.id;
        let taken = self.totals().views.get(&id).map_or(0, |counters| counters.rows - counters.rejected);
        Ok(taken - self.fold.duplicates(&self.v, id))
    }

    /// Number of records that matched the view but were dropped for a duplicate event id.
    ///
    /// # Errors
    /// [`OracleError::UnknownView`] when the plan has no such view.
    pub fn duplicates(&self, view: &str) -> Result<u64, OracleError> {
        Ok(self.fold.duplicates(&self.v, self.view(view)?.id))
    }

    /// [`Cut::applied`] for the keys whose canonical bytes satisfy `holds`, such as those of one range.
    ///
    /// # Errors
    /// [`OracleError::UnknownView`] when the plan has no such view.
    pub fn rows(&self, view: &str, holds: impl Fn(&[u8]) -> bool) -> Result<u64, OracleError> {
        let keys = self.fold.keys(self.view(view)?.id);
        let visible = |rows: &[Row]| rows.iter().filter(|row| row.at.offset < self.v.get(row.at.partition)).count();
        Ok(keys.into_iter().flatten().filter(|(key, _)| holds(key)).map(|(_, rows)| visible(rows) as u64).sum())
    }

    /// The canonical key bytes of every key with a row in the view, in ascending order.
    ///
    /// # Errors
    /// [`OracleError::UnknownView`] when the plan has no such view.
    pub fn keys(&self, view: &str) -> Result<impl Iterator<Item = &'a [u8]> + '_, OracleError> {
        let keys = self.fold.keys(self.view(view)?.id);
        let visible = |rows: &[Row]| rows.iter().any(|row| row.at.offset < self.v.get(row.at.partition));
        Ok(keys.into_iter().flatten().filter(move |(_, rows)| visible(rows)).map(|(key, _)| key.as_slice()))
    }

    /// The expected result of a read without request values. `key` is in canonical bytes, see
    /// [`featuregrid_protocol::key::encode`].
    ///
    /// # Errors
    /// [`OracleError::UnknownView`] when the plan has no such view.
    pub fn read(&self, view: &str, key: &[u8], as_of: AsOf) -> Result<Answer, OracleError> {
        self.read_with(view, key, as_of, &[])
    }

    /// Like [`Cut::read`], with request values in the view's order of declaration. Missing values are null.
    ///
    /// # Errors
    /// [`OracleError::UnknownView`] when the plan has no such view.
    pub fn read_with(
        &self,
        view: &str,
        key: &[u8],
        as_of: AsOf,
        sent: &[TypedRequestValue],
    ) -> Result<Answer, OracleError> {
        self.answer(view, key, as_of, sent, false)
    }

    /// The expected result in an "as it happened" training set: every row counts regardless of its arrival time, and
    /// `as_of` is exact however old it is.
    ///
    /// # Errors
    /// [`OracleError::UnknownView`] when the plan has no such view.
    pub fn happened(&self, view: &str, key: &[u8], as_of: Timestamp) -> Result<Answer, OracleError> {
        self.answer(view, key, AsOf::At(as_of), &[], true)
    }

    fn answer(
        &self,
        view: &str,
        key: &[u8],
        as_of: AsOf,
        sent: &[TypedRequestValue],
        is_exact: bool,
    ) -> Result<Answer, OracleError> {
        let view = self.view(view)?;
        let rows = self.fold.keys(view.id).and_then(|keys| keys.get(key)).map_or(&[][..], Vec::as_slice);
        let visible: Vec<&Row> = rows.iter().filter(|row| row.at.offset < self.v.get(row.at.partition)).collect();
        let ladders: Vec<Vec<&Row>> = view.ladders.iter().map(|ladder| self.rows_of(ladder, &visible)).collect();

        let source = &self.plan.sources[usize::from(view.source.0)];
        // Without compaction, no evaluation time is out of range or rounded.
        let t_max = if is_exact { Timestamp::MIN } else { self.t_max(view.source) };
        let nothing = |status| {
            let partial = view.features.iter().map(|feature| is_partial(view, feature));
            with_derived(view, partial.map(|partial| nothing(status, partial)).collect(), sent)
        };
        let asked = asked(&ladders, as_of, source.max_skew);
        if asked < t_max - source.slack {
            // Report the requested time, not one adjusted to the key's newest event.
            let (AsOf::At(instant) | AsOf::Now(instant)) = as_of;
            return Ok(Answer { instant, edge: EdgePrecision::Exact, readings: nothing(ValueStatus::OutOfRange) });
        }
        let raw_for = limits::SLACK_EXACT.min(source.slack);
        let settled = |asked: Timestamp| {
            let is_blurred = !is_exact && ladders.iter().any(|rows| newest_tiled(rows, t_max - raw_for) >= Some(asked));
            if is_blurred {
                (window::floor(asked, limits::EVALUATION_TIME_STEP), EdgePrecision::Rounded)
            } else {
                (asked, EdgePrecision::Exact)
            }
        };
        let (instant, edge) = settled(asked);
        // A feature that excludes the current event is evaluated one tick earlier.
        let before = Some(asked - Span::TICK).filter(|before| *before >= t_max - source.slack).map(settled);
        let is_used = view.features.iter().any(|feature| feature.shift == WindowShift::Current);
        let is_edge_rounded =
            edge == EdgePrecision::Rounded || is_used && before.is_some_and(|(_, edge)| edge == EdgePrecision::Rounded);
        let shown_edge = if is_edge_rounded { EdgePrecision::Rounded } else { EdgePrecision::Exact };

        let found = view.ladders.iter().zip(&ladders).flat_map(|(ladder, rows)| {
            let tail = longest_tail(ladder, rows, instant);
            rows.iter().filter(move |row| tail <= row.ts && row.ts < instant)
        });
        let Some(newest) = found.map(|row| row.ts).max() else {
            return Ok(Answer { instant, edge: shown_edge, readings: nothing(ValueStatus::NotFound) });
        };
        // Only tiles are known at a rounded evaluation time, so the maximum age is not checked.
        let is_outside = edge == EdgePrecision::Exact && view.max_age.is_some_and(|max_age| instant - newest > max_age);
        // Cache the bounds: features share windows, and finding the start of a month or session is slow.
        let mut known: Vec<((usize, Window, Timestamp), Reach)> = Vec::new();
        let mut reach = |feature: &FeaturePlan, window: Window| {
            let at = match feature.shift {
                WindowShift::Nothing => instant,
                WindowShift::Current => before?.0,
                WindowShift::Back(back) => return Some(Reach::from(window::edges_back(window, back, instant))),
            };
            let asked = (feature.ladder, window, at);
            let found = known.iter().find(|(other, _)| *other == asked).map(|(_, reach)| *reach);
            let times = ladders.get(feature.ladder).into_iter().flatten().map(|row| row.ts);
            let reach = found.unwrap_or_else(|| Reach::of(window, at, times));
            known.extend(found.is_none().then_some((asked, reach)));
            Some(reach)
        };
        let readings = view.features.iter().map(|feature| {
            let rows = ladders.get(feature.ladder).map_or(&[][..], Vec::as_slice);
            let baseline = feature.operator.baseline().and_then(|baseline| reach(feature, baseline.window));
            let reading = match reach(feature, feature.window) {
                None => self::nothing(ValueStatus::OutOfRange, is_partial(view, feature)),
                Some(own) => self.feature(view, feature, rows, own, baseline),
            };
            defaulted(reading, feature)
        });
        let readings = with_derived(view, readings.collect(), sent);
        // Results that depend only on request values are not subject to the maximum age.
        let readings = readings.into_iter().enumerate().map(|(result, reading)| {
            if derived::is_of_the_entity(view, result) { aged(reading, is_outside) } else { reading }
        });
        Ok(Answer { instant, edge: shown_edge, readings: readings.collect() })
    }

    fn view(&self, name: &str) -> Result<&'a ViewPlan, OracleError> {
        self.plan
            .views
            .iter()
            .find(|view| view.name == name)
            .ok_or_else(|| OracleError::UnknownView { index: self.plan.index, view: name.to_owned() })
    }

    /// Whether a row lies at or after the activation of an entry.
    fn follows(&self, row: &Row, index: ControlIndex) -> bool {
        row.at.offset >= self.fold.begins(index, row.at.partition)
    }

    /// The rows of a ladder: those since the activation of its first column, the row count.
    fn rows_of<'r>(&self, ladder: &LadderPlan, visible: &[&'r Row]) -> Vec<&'r Row> {
        let since = ladder.columns.first().map_or(self.plan.index, |column| column.since);
        visible.iter().filter(|row| self.follows(row, since)).copied().collect()
    }

    fn feature(
        &self,
        view: &ViewPlan,
        feature: &FeaturePlan,
        rows: &[&Row],
        own: Reach,
        baseline: Option<Reach>,
    ) -> FeatureReading {
        let column = view.ladders[feature.ladder].columns[feature.column];
        let measure = &view.measures[column.measure];
        let inputs = |Reach { start, end, .. }: Reach| -> Vec<crate::list::Placed> {
            rows.iter()
                .filter(|row| start <= row.ts && row.ts < end && self.follows(row, column.since))
                .filter_map(|row| Some((row.ts, row.at, row.input(measure.id)?.clone())))
                .collect()
        };
        let reaches = || [own].into_iter().chain(baseline);
        let question = feature::Question {
            operator: feature.operator,
            items: measure.items(),
            window: feature.window,
            end: own.end,
            baseline: baseline.map_or((own.end, Vec::new()), |baseline| (baseline.end, inputs(baseline))),
            partial_coverage: is_partial(view, feature) || reaches().any(|reach| reach.is_cut),
            rounded: reaches().any(|reach| reach.rounded),
        };
        feature::answer(&question, inputs(own))
    }
}

/// The evaluation time before rounding.
fn asked(ladders: &[Vec<&Row>], as_of: AsOf, max_skew: Span) -> Timestamp {
    match as_of {
        AsOf::At(t) => t,
        AsOf::Now(clock) => match ladders.iter().flatten().map(|row| row.ts).max() {
            Some(newest) if newest - clock <= max_skew => clock.max(newest + Span::TICK),
            _ => clock,
        },
    }
}

/// Whether a feature's column began at an activation, so that earlier rows are not in it.
fn is_partial(view: &ViewPlan, feature: &FeaturePlan) -> bool {
    view.ladders[feature.ladder].columns[feature.column].since > ControlIndex(0)
}

/// Appends the derived features to the readings.
fn with_derived(view: &ViewPlan, mut readings: Vec<FeatureReading>, sent: &[TypedRequestValue]) -> Vec<FeatureReading> {
    for derived in &view.derived {
        readings.push(derived::answer(view, derived, &readings, sent));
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
fn nothing(status: ValueStatus, partial_coverage: bool) -> FeatureReading {
    FeatureReading { value: Value::Null, status, inexact_input: false, partial_coverage, rounded: false }
}

/// The start of a ladder's longest window at `t`. A key is found if it has a row in that window.
fn longest_tail(ladder: &LadderPlan, rows: &[&Row], t: Timestamp) -> Timestamp {
    match ladder.levels.last() {
        Some(level) if ladder.exact => window::begin_exact((level.span, level.hop), t, rows.iter().map(|row| row.ts)).0,
        Some(level) if !ladder.lifetime => window::floor(t - level.span, level.hop),
        _ => Timestamp::MIN,
    }
}

/// The newest event time that is no longer raw. The newest [`limits::RAW_ROWS_MAX`] rows in the total order are raw,
/// unless they are older than `raw_since`.
fn newest_tiled(rows: &[&Row], raw_since: Timestamp) -> Option<Timestamp> {
    let mut newest_first: Vec<&&Row> = rows.iter().collect();
    newest_first.sort_by_key(|row| std::cmp::Reverse((row.ts, row.at)));
    let raw: BTreeSet<_> =
        newest_first.iter().take(limits::RAW_ROWS_MAX).filter(|row| row.ts >= raw_since).map(|row| row.at).collect();
    newest_first.iter().filter(|row| !raw.contains(&row.at)).map(|row| row.ts).max()
}

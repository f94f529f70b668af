//! Coverage: the time from which a feature has all events of its windows.
//!
//! Suppose that a sum over one hour is added to a running cluster at 12:00. The sum gets a new *column* of aggregates,
//! which lacks all earlier events. Reads are flagged as partial until the window has moved past the newest missing
//! event, at about 13:00. From then on the feature is *whole*.
//!
//! Input can be missing for three reasons:
//!
//! - The events precede the column's *activation*, the log offsets at which the new definitions took effect.
//! - The topic has deleted the events, and no import has supplied them from files. A source's `past` records both.
//! - The source is *derived*: each event gets values by looking up other features, which were not whole yet.
//!
//! The time of the newest missing event is stored in the control log, which numbers all changes of the definitions. So
//! every replica and every replay gives the same answer. `Timestamp::MIN` means that no event is missing, and
//! `Timestamp::MAX` that the time is unknown.

use serde::{Deserialize, Serialize};

use super::{DerivedPlan, FeaturePlan, LadderLevel, LookupInput, Plan, ViewPlan, Window, WindowShift};
use super::{Operator, SourcePlan};
use crate::format_level::FormatLevel;
use crate::ids::{ControlIndex, SourceId};
use crate::import::LogCutover;
use crate::limits::EVALUATION_TIME_STEP;
use crate::position::{ActivationPoint, OffsetVector};
use crate::time::Timestamp;

/// Describes the events of `source` that are missing from the columns added at control entry `since`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CoverageStart {
    pub since: ControlIndex,
    pub source: SourceId,
    /// The time of the newest missing event; [`Timestamp::MIN`] if no event is missing.
    pub newest_missing: Timestamp,
}

/// Retention has deleted records of a table or of a source with `row_key` before they were loaded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LostRows {
    /// An upper bound on the event times of the affected rows, or in an undated table on the times of their versions.
    pub newest: Timestamp,
    /// When an operator confirmed that a snapshot has restored the rows. Values of earlier times stay partial.
    pub restored: Option<Timestamp>,
}

impl LostRows {
    #[must_use]
    pub fn up_to(newest: Timestamp) -> Self {
        Self { newest, restored: None }
    }

    /// The loss of the records up to the time `newest`, before the first load of `source`.
    #[must_use]
    pub fn before_first_load(source: &SourcePlan, newest: Timestamp) -> Self {
        // An undated table gets the last record of each key that it has, so only absent rows are in doubt.
        Self::up_to(if source.has_own_times() { newest } else { Timestamp::MIN })
    }

    /// Whether a lost record may decide what a read of a table at `time` should find. `version` is the time of the row
    /// that it has found, if any.
    #[must_use]
    pub fn affects_row(self, version: Option<Timestamp>, time: Timestamp) -> bool {
        let is_replaced = version.is_some_and(|version| version > self.newest);
        let is_restored = self.restored.is_some_and(|restored| time >= restored);
        !(is_replaced || is_restored)
    }

    #[must_use]
    pub fn warning(source: &SourcePlan) -> String {
        let name = &source.name;
        let flagged = if source.has_row_key() { "windows that reach them" } else { "reads that may lack them" };
        format!(
            "retention has deleted records from the topic of `{name}`, so older rows may be absent, and {flagged} have partial coverage; write a snapshot of all rows to the topic, or to a new one if partitions were ever added to it, and then run `featuregrid tables sync {name} --accept --complete`"
        )
    }
}

/// The first evaluation time at which no lost row of `source` affects `feature`.
fn after_lost_rows(source: &SourcePlan, feature: &FeaturePlan) -> Timestamp {
    let Some(LostRows { newest, restored }) = source.past.lost_rows else { return Timestamp::MIN };
    feature.whole_after(newest).min(restored.unwrap_or(Timestamp::MAX))
}

impl Plan {
    /// Records the activation of this plan. `level` is the version of the stored formats that all nodes understand.
    /// Each step is skipped below the level that introduced it, so that nodes of old and new releases return the same
    /// flags.
    #[must_use]
    pub fn activated_at(mut self, level: FormatLevel, at: &ActivationPoint) -> Self {
        for source in &mut self.sources {
            source.level = level;
        }
        self.erasures.level = level;

        if level >= FormatLevel::IMPORT_INTERVALS {
            self.set_missing_cutovers(at);
        }

        // The first plan, with index 0, gets its coverage from `cover_from_start`.
        if level >= FormatLevel::COVERAGE_STARTS && self.index > ControlIndex(0) {
            self.add_coverage_starts(level, at);
        }

        // New sinks also start at the activation.
        for sink in self.sinks.iter_mut().filter(|sink| sink.since == self.index) {
            std::sync::Arc::make_mut(sink).start.clone_from(at);
        }

        self.drop_unused_coverage_starts();
        self
    }

    /// An import replaces only the log records before its cutover offsets. Imports made at level 3 have no such
    /// offsets, so they get those of the activation that upgrades the level.
    fn set_missing_cutovers(&mut self, at: &ActivationPoint) {
        for (id, SourcePlan { past, .. }) in (0..).map(SourceId).zip(&mut self.sources) {
            let cutover = || LogCutover::new(id, at, &OffsetVector::default());
            past.import = past.import.as_ref().map(|import| import.cut_over(&cutover()));
        }
    }

    /// Records for each source which events the columns that this plan adds will lack.
    fn add_coverage_starts(&mut self, level: FormatLevel, at: &ActivationPoint) {
        for (source, source_plan) in self.sources.with_ids() {
            let Some(newest_logged) = at.max_event_time(source) else { continue };
            let newest_missing = newest_missing_at_activation(source_plan, newest_logged, level);
            self.coverage.push(CoverageStart { since: self.index, source, newest_missing });
        }
    }

    /// Drops the entries that no column refers to.
    fn drop_unused_coverage_starts(&mut self) {
        self.coverage.retain(|start| {
            let ladders = self.views.iter().filter(|view| view.source == start.source).flat_map(|view| &view.ladders);
            ladders.flat_map(|ladder| &ladder.columns).any(|column| column.since == start.since)
        });
    }

    /// Sets the coverage of the first plan, whose columns lack only the events that their sources no longer had.
    pub fn cover_from_start(&mut self) {
        let start = |(source, plan): (SourceId, &SourcePlan)| CoverageStart {
            since: ControlIndex(0),
            source,
            newest_missing: newest_unavailable(plan),
        };
        let starts = self.sources.with_ids().map(start);
        self.coverage = starts.filter(|start| start.newest_missing > Timestamp::MIN).collect();
    }
}

/// The time of the newest event that neither the source's topic nor its import has.
fn newest_unavailable(source: &SourcePlan) -> Timestamp {
    // The argument is the newest event that a reader of the topic skips, and `MIN` means that it skips none.
    source.newest_missing(Timestamp::MIN)
}

/// Like [`newest_unavailable`], including the events that the source has lost when it was resumed.
fn newest_absent(source: &SourcePlan) -> Timestamp {
    source.newest_missing(source.newest_in_gaps())
}

/// The time up to which a new column lacks events. `newest_logged` is the log's maximum event time at the activation.
fn newest_missing_at_activation(source: &SourcePlan, newest_logged: Timestamp, level: FormatLevel) -> Timestamp {
    let newest_imported = source.past.clock_floor;
    let newest_lost = source.past.newest_deleted.max(source.newest_in_gaps());
    let newest_event = newest_logged.max(newest_lost).max(newest_imported);

    // A gap in an import can end after the newest event. Nodes of earlier levels ignore such a gap.
    if level >= FormatLevel::IMPORT_INTERVALS { newest_event.max(newest_unavailable(source)) } else { newest_event }
}

impl FeaturePlan {
    /// The first evaluation time at which the feature no longer depends on events up to the time `missing`.
    #[must_use]
    pub fn whole_after(&self, missing: Timestamp) -> Timestamp {
        first_whole_time(missing, self.operator, self.window, self.shift)
    }
}

/// The first evaluation time at which neither the window nor the operator's baseline reaches back to `missing`.
pub(crate) fn first_whole_time(
    missing: Timestamp,
    operator: Operator,
    window: Window,
    shift: WindowShift,
) -> Timestamp {
    if missing == Timestamp::MIN || missing == Timestamp::MAX {
        return missing;
    }
    let window_whole_from = first_time_after(missing, window, shift);
    match operator.baseline() {
        Some(baseline) => window_whole_from.max(first_time_after(missing, baseline.window, shift)),
        None => window_whole_from,
    }
}

/// The first evaluation time from which the window cannot reach back to `event`.
///
/// For example, a window of 1h with a hop of 5m is past an event at 12:02 from 13:05 on.
fn first_time_after(event: Timestamp, window: Window, shift: WindowShift) -> Timestamp {
    // A window without a tail (an old end) is unbounded. A tail moves in steps of `hop`, so it must pass the whole hop
    // that contains the event.
    let Some(LadderLevel { hop, span }) = window.tail() else { return Timestamp::MAX };
    let passed = event.floor(hop) + hop + shift.reach(span);
    // With `exclude_current`, the window is evaluated a microsecond earlier, and that time may be rounded down.
    if shift == WindowShift::Current { passed + EVALUATION_TIME_STEP } else { passed }
}

/// Tells which past events the features of a plan lack, and from when on their windows are complete.
#[derive(Clone, Copy)]
pub struct FeatureCoverage<'p> {
    pub(super) plan: &'p Plan,
}

impl<'p> FeatureCoverage<'p> {
    /// The first evaluation time without partial coverage: [`Timestamp::MIN`] if the feature lacks no event,
    /// [`Timestamp::MAX`] if the flag never clears.
    #[must_use]
    pub fn whole_from(self, view: &ViewPlan, feature: &FeaturePlan) -> Timestamp {
        let since = view.ladders[feature.ladder].columns[feature.column].since;
        let missing = self.newest_missing(view.source, since).max(self.partial_lookups_until(view, feature));
        // In a training set over changing rows, nothing is known before their first load (`versions_from`).
        let source = self.plan.source_of(view);
        feature.whole_after(missing).max(source.past.versions_from).max(after_lost_rows(source, feature))
    }

    /// The time of the newest event of `source` that is missing from the columns added at `since`: [`Timestamp::MIN`]
    /// if no event is missing, [`Timestamp::MAX`] if the time is unknown.
    #[must_use]
    pub fn newest_missing(self, source: SourceId, since: ControlIndex) -> Timestamp {
        match self.plan.coverage.iter().find(|start| start.since == since && start.source == source) {
            Some(start) => start.newest_missing,
            None if since == ControlIndex(0) => Timestamp::MIN,
            None => Timestamp::MAX,
        }
    }

    /// The sources that have partial coverage at `now` because neither their topic nor their import has all events.
    pub fn truncated_sources(self, now: Timestamp) -> impl Iterator<Item = &'p SourcePlan> {
        let is_truncated = move |(id, source): &(SourceId, &SourcePlan)| {
            self.features_reaching(*id, newest_unavailable(source), now).next().is_some()
        };
        self.plan.sources.with_ids().filter(is_truncated).map(|(_, source)| source)
    }

    /// The features whose values at `now` depend on the events of a source up to `time`.
    pub fn features_reaching(
        self,
        source: SourceId,
        time: Timestamp,
        now: Timestamp,
    ) -> impl Iterator<Item = (&'p ViewPlan, &'p FeaturePlan)> {
        let views = self.plan.views.iter().filter(move |view| self.plan.sources.root_source(view.source) == source);
        let features = views.flat_map(|view| view.features.iter().map(move |feature| (view, feature)));
        features.filter(move |(_, feature)| feature.whole_after(time) > now)
    }

    /// The time from which the lookups of `input` have full coverage. Earlier lookups are partial, because a looked-up
    /// source never received some of its events.
    #[must_use]
    pub fn input_whole_from(self, derived: &DerivedPlan, input: &LookupInput) -> Timestamp {
        let mut whole_from = Timestamp::MIN;

        // The features that the lookup reads must be whole.
        if let Some((view, result)) = self.plan.derivations().result_of_input(derived, input) {
            let unavailable = newest_absent(self.plan.source_of(view));
            for feature in view.features_behind(result) {
                let missing = unavailable.max(self.partial_lookups_until(view, feature));
                whole_from = whole_from
                    .max(feature.whole_after(missing))
                    .max(after_lost_rows(self.plan.source_of(view), feature));
            }
        }

        // The earlier lookups that this lookup depends on must be whole too.
        for earlier in derived.needs(input.lookup) {
            whole_from = whole_from.max(self.input_whole_from(derived, &derived.inputs[earlier]));
        }
        whole_from
    }

    /// The time after which no event of `feature` has a partial lookup, as defined by `input_whole_from`.
    pub(super) fn partial_lookups_until(self, view: &ViewPlan, feature: &FeaturePlan) -> Timestamp {
        let Some(derived) = self.plan.sources.derived(view.source) else { return Timestamp::MIN };
        // The plan also lists derived sources that were removed or are not served yet.
        if !self.plan.sources.declares_derived(view.source) {
            return Timestamp::MIN;
        }

        let inputs = derived.inputs_of_measure(view, view.ladders[feature.ladder].columns[feature.column].measure);
        inputs.into_iter().map(|input| self.input_whole_from(derived, input)).fold(Timestamp::MIN, Timestamp::max)
    }
}

//! Explains how a feature value came about: lists its windows and their tiles (the aggregates of slices of time), or
//! the version of a table's row.
//!
//! A *page* is the state of one entity in one *ladder*, which is a series of tiles. The *results* of a view are its
//! aggregates (`features`), followed by formulas over them. `t_max` is the maximum event time of the view's source.
//!
//! The explanation begins with an ordinary read, and then inspects the intermediate results that the reader has left in
//! its `scratch` buffers. A view's plan has its definition, and its *layout* tells where the shard stores each part.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use featuregrid_protocol::ids::{Offset, PartitionId};
use featuregrid_protocol::key::KeyHash;
use featuregrid_protocol::limits::EVALUATION_TIME_STEP;
use featuregrid_protocol::plan::{FeaturePlan, Window, WindowShift};
use featuregrid_protocol::position::LogCursor;
use featuregrid_protocol::request::TypedRequestColumns;
use featuregrid_protocol::time::{Span, Timestamp};
use featuregrid_protocol::value::Value;
use serde::{Deserialize, Serialize};

use super::layout::{FeatureLayout, WindowAccess};
use super::{ShardReader, ViewReading};
use crate::aggregate::answer;
use crate::entity::{EntityPage, PagePart, PartKind, PartView};
use crate::window::{AsOf, LadderBounds, requested_time, resolve};

/// The size limit for the value of one tile, because the values of all tiles must fit into a message.
const TILE_VALUE_BYTES_MAX: usize = 12 << 10;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ExplainQuery {
    /// Index into the plan's views.
    pub view: usize,
    /// The result whose windows and tiles are wanted.
    pub result: Option<usize>,
    /// Canonical key bytes.
    pub key: Vec<u8>,
    pub as_of: AsOf,
    /// The request values, as a single row.
    pub sent: TypedRequestColumns,
    /// If set, the reply has one tile that covers this interval, instead of all tiles.
    pub interval: Option<Range<Timestamp>>,
}

/// The explanation of one view of one entity. All fields describe the same state.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct EntityExplanation {
    /// The values of all results of the view.
    pub reading: ViewReading,
    /// The evaluation time before it is rounded.
    pub requested: Timestamp,
    /// Whether the requested time is too far in the past to be evaluated.
    pub is_out_of_range: bool,
    /// The positions in the partitions of the view's source.
    pub positions: BTreeMap<PartitionId, LogCursor>,
    /// The partitions in which the entity has unexpired events.
    pub partitions: BTreeSet<PartitionId>,
    /// The windows of the features that the result depends on, or of the result itself if it is an aggregate.
    pub windows: Vec<FeatureWindows>,
    /// The tiles, oldest first, if the result is an aggregate.
    pub tiles: Vec<TileFacts>,
    /// For a table: the version of the row that is valid at the evaluation time.
    pub version: Option<VersionFacts>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FeatureWindows {
    /// The feature's main window, as opposed to its baseline.
    pub own: Range<Timestamp>,
    /// The window that an anomaly feature compares its main window with.
    pub baseline: Option<Range<Timestamp>>,
    /// No earlier event affects these bounds.
    pub needed_from: Timestamp,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct TileFacts {
    pub times: Range<Timestamp>,
    pub kind: PartKind,
    /// The number of events in the tile that the feature includes.
    pub events: u64,
    /// The operator's value over this tile. `None` if the operator has no meaning for a part of its window, or if the
    /// value is a long list.
    pub value: Option<Value>,
    pub in_window: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VersionFacts {
    pub since: Timestamp,
    pub offset: Offset,
    pub is_deletion: bool,
    pub has_expired: bool,
}

impl ShardReader<'_> {
    /// Reads an entity and explains the result. Returns `None` if the range or the view is absent.
    pub fn explain(&mut self, query: &ExplainQuery) -> Option<EntityExplanation> {
        let reading = self.read_with(query.view, &query.key, query.as_of, query.sent.row(0))?;
        let hash = KeyHash::of(&query.key);
        let range_index = self.ranges.find(hash)?;
        let layout = Arc::clone(&self.ranges[range_index].layout);
        let view = &layout.views[query.view];
        let view_plan = layout.plan.views.get(query.view)?;
        let source = layout.plan.source_of(view_plan);

        // A range's *frontier* has the offsets and event times that the range has reached.
        let t_max = view.t_max(self.frontiers.clocks(self.ranges[range_index].frontier));
        // Finds the entity's newest event times, and leaves the location of each of its pages in `scratch.buckets`.
        let newest_events = self.fold_entity(range_index, &layout, view, t_max, hash, &query.key);
        let requested = requested_time(query.as_of, newest_events, source.max_skew);
        // A time more than `slack` before `t_max` cannot be evaluated, and `resolve` returns `None` for it.
        let is_in_range = |time| resolve(time, newest_events, t_max, source.slack).is_some();

        let windows = self.feature_windows(range_index, query, requested, reading.evaluation_time, is_in_range);

        let positions = self
            .frontiers
            .positions(self.ranges[range_index].frontier)
            .iter()
            .filter(|(partition, _)| partition.source() == view.source && !partition.is_import());
        let mut explanation = EntityExplanation {
            requested,
            is_out_of_range: view_plan.table.is_none() && !is_in_range(requested),
            positions: positions
                .map(|(partition, position)| (*partition, LogCursor { next: position.next, max: position.max }))
                .collect(),
            partitions: BTreeSet::new(),
            windows,
            tiles: Vec::new(),
            version: None,
            reading,
        };
        self.explain_pages(range_index, query, t_max, &mut explanation);
        Some(explanation)
    }

    /// The windows of the aggregates that the queried result depends on, except those that are out of range. Must
    /// follow a read of the entity, which leaves the bounds of all windows in `scratch.window_results`.
    fn feature_windows(
        &self,
        range_index: usize,
        query: &ExplainQuery,
        requested: Timestamp,
        evaluation_time: Timestamp,
        is_in_range: impl Fn(Timestamp) -> bool,
    ) -> Vec<FeatureWindows> {
        let layout = &self.ranges[range_index].layout;
        let view = &layout.views[query.view];
        let view_plan = &layout.plan.views[query.view];

        let windows_of = |result: &usize| {
            let feature = view.features.get(*result)?;
            // `Current` excludes the current event, by evaluating one tick earlier.
            let time = if feature.shift == WindowShift::Current { requested - Span::TICK } else { requested };
            if !is_in_range(time) {
                return None;
            }

            let shape = &layout.shapes[view.ladders.start + feature.ladder];
            // Windows are evaluated in groups. `group` is the index of a window's group within the view, and
            // `target.group` its index within the ladder.
            let bounds = |WindowAccess { group, target, .. }: &WindowAccess| {
                self.scratch.window_results[*group].bounds(&shape.groups[target.group], target.window)
            };
            let window = bounds(&feature.own);
            let mut earliest = needed_from(&view_plan.features[*result], window.start, evaluation_time);
            let baseline = feature.baseline.as_ref().map(bounds);
            if let Some(baseline) = &baseline {
                earliest = earliest.min(baseline.start);
            }
            Some(FeatureWindows { own: window, baseline, needed_from: earliest })
        };
        let dependencies = query.result.and_then(|result| view.dependencies.get(result));
        dependencies.into_iter().flatten().filter_map(windows_of).collect()
    }

    /// Adds what the entity's pages contain: the version of a table's row, or the partitions and the tiles of an
    /// aggregate. `scratch.buckets` must locate the pages.
    fn explain_pages(
        &mut self,
        range_index: usize,
        query: &ExplainQuery,
        t_max: Timestamp,
        explanation: &mut EntityExplanation,
    ) {
        let layout = Arc::clone(&self.ranges[range_index].layout);
        let view = &layout.views[query.view];
        let view_plan = &layout.plan.views[query.view];

        // `ladder` counts across all views. A bucket is the page's place in the hash table of that ladder.
        for (ladder_in_view, (ladder, bucket)) in view.ladders.clone().zip(&self.scratch.buckets).enumerate() {
            let shape = &layout.shapes[ladder];
            let Some(entry) = bucket.and_then(|bucket| self.ranges[range_index].tables[ladder].get_bucket_mut(bucket))
            else {
                continue;
            };
            // The table entry only points to the page, whose memory is borrowed from the shard's allocator (`slab`).
            let mut memory = self.slab.lend(&mut entry.slot);
            let page = EntityPage::open(shape, &mut memory);

            if let Some(table) = &shape.table {
                let time = explanation.reading.evaluation_time;
                explanation.version = page.version_at(time).map(|version| VersionFacts {
                    since: version.time,
                    offset: version.offset,
                    is_deletion: version.words.is_empty(),
                    has_expired: table.has_expired(version.time, time),
                });
                continue;
            }

            explanation.partitions.extend(page.inspect().positions.iter().map(|last| last.position.partition));

            // Tiles are listed only if the result is an aggregate, and only from that aggregate's ladder.
            let Some(result) = query.result else { continue };
            let Some(feature) = view.features.get(result).filter(|feature| feature.ladder == ladder_in_view) else {
                continue;
            };
            let feature_plan = &view_plan.features[result];
            // An aggregate depends only on itself, so the list has at most one element.
            let windows = explanation.windows.first();
            let part_view = PartView {
                column: feature.column,
                // The tail is the old end of a window.
                is_lifetime: feature_plan.window.tail().is_none(),
                is_session: matches!(feature_plan.window, Window::Session { .. }),
            };
            // The callback chooses the interval under which the data at `time` is listed, or `None` to omit it.
            let parts =
                page.parts(&LadderBounds::at(shape, t_max), part_view, |time, tile_times| match &query.interval {
                    Some(interval) => interval.contains(&time).then(|| interval.clone()),
                    None => Some(cut(tile_times, time, windows)),
                });
            explanation.tiles = parts.into_iter().map(|part| tile(part, feature, feature_plan, windows)).collect();
        }
    }
}

/// The time of the earliest event that can affect a window's bounds. The start of a session, and whether an exact edge
/// is rounded, depend on events before the window.
fn needed_from(feature: &FeaturePlan, start: Timestamp, time: Timestamp) -> Timestamp {
    match feature.window {
        Window::Session { session, .. } => session.lookback_start(time - EVALUATION_TIME_STEP),
        Window::Exact { hop, .. } => start.floor(hop),
        _ => start,
    }
}

/// Cuts `tile_times` at the edges of the windows, and returns the piece that contains `time`.
fn cut(tile_times: Range<Timestamp>, time: Timestamp, windows: Option<&FeatureWindows>) -> Range<Timestamp> {
    let Some(windows) = windows else { return tile_times };
    let mut piece = tile_times;
    for window in [&windows.own].into_iter().chain(&windows.baseline) {
        for edge in [window.start, window.end] {
            if edge <= time {
                piece.start = piece.start.max(edge);
            } else {
                piece.end = piece.end.min(edge);
            }
        }
    }
    piece
}

fn tile(
    part: PagePart,
    feature: &FeatureLayout,
    feature_plan: &FeaturePlan,
    windows: Option<&FeatureWindows>,
) -> TileFacts {
    let needs_whole_window = feature.baseline.is_some()
        || feature.answer.decay.is_some()
        || matches!(feature_plan.window, Window::Session { .. } | Window::LastN { .. });
    // `gather` is the index of the collection, such as a sketch or a list, if the operator reads one.
    let collected = feature.own.gather.and_then(|gather| part.collections.get(gather));
    let in_window = windows.is_some_and(|windows| windows.own.contains(&part.times.start));
    // Ages count from the end of the window, as in the feature itself.
    let end = windows.map_or(part.times.end, |windows| windows.own.end.max(part.times.end));
    let value = if needs_whole_window { None } else { Some(answer(&feature.answer, &part.rows, collected, end).value) };

    TileFacts {
        kind: part.kind,
        events: part.rows.n,
        value: value.filter(|value| value.bytes() <= TILE_VALUE_BYTES_MAX),
        in_window,
        times: part.times,
    }
}

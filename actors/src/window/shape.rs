//! Precomputes the memory layout of a ladder, and the order in which its windows are evaluated.
//!
//! A *ladder* stores an entity's newest rows raw, and older ones in *tiles*, which each aggregate a slice of time.
//! Tiles form levels from fine to coarse. The tiles of a level have the length `hop`, and reach back by `span`. One
//! entity's state in a ladder is a *page* of 64-bit words.
//!
//! A *measure* is an input with a filter, such as the amount of declined payments. A *column* aggregates one measure.
//! For each column, a tile has a *cell* of fixed-size aggregates, such as a sum. A tile may also have variable-size
//! *collections*, such as sketches.
//!
//! A window ends at its *anchor* and begins at its *tail*. The last hour and the last day have the same anchor, and so
//! form a *group*, which one *pass* over the page evaluates.
//!
//! T is the maximum event time of the source.

use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::limits::{EVALUATION_TIME_STEP, EXACT_ROWS_MAX};
use featuregrid_protocol::mutations::{Mutation, enabled};
use featuregrid_protocol::plan::{
    AccumulatorSet, ColumnPlan, ExactLimits, LadderLevel, LadderPlan, SourcePlan, TableRow, ViewPlan, Window,
    WindowShift,
};
use featuregrid_protocol::time::{Span, Timestamp};

use super::group::{WindowAnchor, WindowGroup, WindowTail};
use super::units::CalendarUnits;
use crate::aggregate::{AnswerSpec, BadRows, CellShape, CellSpec, CollectionKind, TileCollections};

/// Up to this many columns, a raw row's two flags per column (present, bad value) share a word with its partition
/// number.
const PACKED_COLUMNS_MAX: usize = 16;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LadderShape {
    /// The levels of tiles, finest first.
    pub(crate) levels: Vec<LadderLevel>,
    /// Whether tiles that leave level 0 are also merged into a lifetime aggregate.
    pub(crate) lifetime: bool,
    /// Whether tiles store their rows, for exact window edges.
    pub(crate) exact: bool,
    /// The most rows that a tile stores.
    pub(crate) exact_rows_max: usize,
    /// The tiles of the last level, if they are calendar quarters.
    quarters: Option<CalendarUnits>,
    /// How far before T the evaluation time may be.
    pub(crate) slack: Span,
    /// How far behind T rows stay raw, or a table has all versions.
    pub(crate) slack_exact: Span,
    /// The cells of a tile.
    pub(crate) cells: CellShape,
    /// The input of each column.
    pub(crate) inputs: Vec<ColumnInput>,
    /// The collections of each tile.
    pub(crate) collection_specs: Vec<CollectionSpec>,
    /// How many columns have texts.
    pub(crate) text_columns: usize,
    /// Bit mask of the view's measures that have texts.
    pub(crate) text_measures: u64,
    /// Bit mask of the measures that some column sums. Their magnitude determines the cell width.
    pub(crate) summed_measures: u64,
    /// Whether column c is measure c for all c, so that a row's bits need no permutation.
    pub(crate) is_identity_mapping: bool,
    /// Bit mask of the measures that have a value. A row's numbers are in this order.
    pub(crate) value_measures: u64,
    /// Bit mask of the measures for which a row can be bad.
    pub(crate) fallible_measures: u64,
    row_words: usize,
    /// The features' windows, grouped by anchor. The first group ends at the evaluation time and contains the longest
    /// window.
    pub(crate) groups: Vec<WindowGroup>,
    /// The index of the longest window in the first group; `None` if the ladder has only a lifetime aggregate.
    pub(crate) longest: Option<usize>,
    /// Set if the view is a table, whose pages store the versions of one row instead of raw rows and tiles.
    pub(crate) table: Option<TableShape>,
    /// Whether the ladder aggregates rows that change, and so must be able to subtract them.
    pub(crate) has_retractions: bool,
}

/// What the pages of a table need of its plan.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct TableShape {
    pub(crate) row: TableRow,
    /// Whether each version carries the time from which it is in force.
    pub(crate) is_dated: bool,
    /// Whether a page has only its newest version, which is a whole record.
    pub(crate) is_row_view: bool,
    /// Whether versions after the newest load do not count towards the limit of versions.
    pub(crate) keeps_rows_ahead: bool,
    pub(crate) ttl: Option<Span>,
}

impl TableShape {
    /// Whether a version from `since` is no longer in force at `time`.
    pub(crate) fn has_expired(&self, since: Timestamp, time: Timestamp) -> bool {
        self.ttl.is_some_and(|ttl| time - since > ttl)
    }
}

/// The measure that feeds a column.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ColumnInput {
    /// The measure's bit.
    pub(crate) measure: u32,
    /// Index among a raw row's numbers, if the measure has a value.
    pub(crate) value: Option<usize>,
    /// Index among a raw row's texts, if the measure has texts.
    pub(crate) text: Option<usize>,
    /// Whether the number is a separate rank rather than the hash of the text.
    pub(crate) is_ranked: bool,
}

/// One collection of one column.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct CollectionSpec {
    pub(crate) column: usize,
    pub(crate) collects: CollectionKind,
}

/// The location of a feature's window in its ladder.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct WindowIndex {
    /// Index into [`LadderShape::groups`].
    pub(crate) group: usize,
    /// Index into the group's windows; `None` for the lifetime.
    pub(crate) window: Option<usize>,
}

fn cell_spec(source: &SourcePlan, view: &ViewPlan, column: &ColumnPlan) -> CellSpec {
    let measure = &view.measures[column.measure];
    if measure.value.is_some() {
        return CellSpec { bad: BadRows::Invalid, keeps: column.accumulators };
    }

    let mut filters = view.filter.iter().chain(&measure.filter);
    let bad = if source.has_row_key() {
        // Debezium may leave out any input of a filter.
        if filters.next().is_some() { BadRows::Uncertain } else { BadRows::Impossible }
    } else if !filters.any(|filter| view.is_label || source.may_leave_undecided(filter)) {
        BadRows::Impossible
    } else if measure.filter.is_some() {
        BadRows::Undecided
    } else {
        BadRows::Uncertain
    };
    CellSpec { bad, keeps: column.accumulators.of_rows() }
}

impl LadderShape {
    /// The shape of `ladder` in `view`. The planner guarantees at least one level and one column.
    pub(crate) fn new(source: &SourcePlan, view: &ViewPlan, ladder: usize) -> Self {
        let plan: &LadderPlan = &view.ladders[ladder];
        debug_assert!(
            !plan.levels.is_empty() && !plan.columns.is_empty(),
            "every ladder covers the slack and counts rows"
        );

        let cell_specs: Vec<CellSpec> = plan.columns.iter().map(|column| cell_spec(source, view, column)).collect();

        let has_text = |measure: usize| view.measures[measure].has_text();
        let inputs = column_inputs(view, plan);
        let value_columns = inputs.iter().filter(|input| input.value.is_some()).count();
        let text_columns = inputs.iter().filter(|input| input.text.is_some()).count();
        let collection_specs = collections_of_cells(view, plan, &cell_specs);

        let quarters = plan.quarters.map(CalendarUnits::new);
        let longest_tail = plan.longest().map(|level| match quarters.clone() {
            Some(units) => WindowTail::UnitAgo { units, span: level.span },
            None if plan.exact => WindowTail::Exact(level),
            None => WindowTail::Level(level),
        });
        let groups = group_windows(view, ladder, longest_tail.clone());
        let longest = longest_tail.and_then(|tail| groups[0].windows.iter().position(|window| *window == tail));

        let is_summed = |column: &&ColumnPlan| {
            column.accumulators.has(AccumulatorSet::SUM) || column.accumulators.has(AccumulatorSet::SQUARES)
        };

        let fallible = plan.columns.iter().zip(&cell_specs).filter(|(_, spec)| spec.bad != BadRows::Impossible);
        let fallible_measures = bit_mask(fallible.map(|(column, _)| column.measure));

        let table = table_shape(source, view);
        let mut shape = Self {
            // Set below, because it depends on the other fields.
            row_words: 0,
            has_retractions: source.has_row_key() && table.is_none(),
            levels: plan.levels.clone(),
            lifetime: plan.lifetime && table.is_none(),
            exact: plan.exact,
            exact_rows_max: if view.is_label { usize::MAX } else { EXACT_ROWS_MAX },
            quarters,
            slack: source.slack,
            slack_exact: if table.is_some() { source.slack } else { source.slack_exact() },
            cells: CellShape::new(cell_specs),
            inputs,
            collection_specs,
            text_columns,
            text_measures: bit_mask((0..view.measures.len()).filter(|measure| has_text(*measure))),
            summed_measures: bit_mask(plan.columns.iter().filter(is_summed).map(|column| column.measure)),
            is_identity_mapping: plan.columns.iter().enumerate().all(|(index, column)| column.measure == index),
            value_measures: view.value_measures(),
            fallible_measures,
            groups,
            longest,
            table,
        };
        shape.row_words = shape.row_head_words() + value_columns;
        shape
    }

    /// Locates a window, which must belong to a feature of this ladder.
    pub(crate) fn target(&self, window: Window, shift: WindowShift) -> WindowIndex {
        let (anchor, tail) = WindowAnchor::of(window, shift);
        let group = self.groups.iter().position(|group| group.anchor == anchor).unwrap_or_default();
        let index = tail.and_then(|tail| self.groups[group].windows.iter().position(|known| *known == tail));
        WindowIndex { group, window: index }
    }

    /// The index of the column's collection of the given kind.
    pub(crate) fn collection_index(&self, column: usize, requested: CollectionKind) -> Option<usize> {
        self.collection_specs.iter().position(|spec| spec.column == column && spec.collects.serves(requested))
    }

    /// The collections of a tile without rows.
    pub(crate) fn empty_collections(&self) -> TileCollections {
        TileCollections::of(self.collection_specs.iter().map(|spec| spec.collects.empty()).collect())
    }

    /// The longest window, by its tail.
    pub(crate) fn longest(&self) -> Option<&WindowTail> {
        self.longest.map(|index| &self.groups[0].windows[index])
    }

    /// The start of the tile of a level that contains `ts`.
    #[inline]
    pub(crate) fn tile_start(&self, level: usize, ts: Timestamp) -> Timestamp {
        match &self.quarters {
            Some(quarters) if level + 1 == self.levels.len() => quarters.floor(ts),
            _ => ts.floor(self.levels[level].hop),
        }
    }

    /// The end of the tile of a level that has this start.
    pub(crate) fn tile_end(&self, level: usize, start: Timestamp) -> Timestamp {
        // Quarters differ in length, so step into the next tile and round down to its start.
        let step = match &self.quarters {
            Some(quarters) if level + 1 == self.levels.len() => quarters.longest() + quarters.hop(),
            _ => self.levels[level].hop,
        };
        self.tile_start(level, start + step)
    }

    /// A T by which a page with this newest event has fully expired; never with a lifetime aggregate.
    pub(crate) fn expires_at(&self, newest: Timestamp) -> Timestamp {
        match self.levels.last() {
            Some(last) if !self.lifetime => {
                let tile = self.quarters.as_ref().map_or(last.hop, CalendarUnits::longest);
                // The event's tile ends at most `tile` after it, and the longest window reaches back by `span`. A read
                // may be evaluated `slack` before T, and its time may be rounded down by one more step.
                newest + last.span + self.slack + tile + EVALUATION_TIME_STEP + Span::TICK
            }
            _ => Timestamp::MAX,
        }
    }

    /// Whether presence and bad bits of a raw row share a word with its partition.
    pub(crate) fn is_packed(&self) -> bool {
        self.inputs.len() <= PACKED_COLUMNS_MAX
    }

    /// Words before the numbers of a raw row: time, offset and partition, and two words of flags unless these are
    /// packed.
    pub(crate) fn row_head_words(&self) -> usize {
        if self.is_packed() { 3 } else { 5 }
    }

    /// Words of a raw row.
    #[inline]
    pub(crate) fn row_words(&self) -> usize {
        self.row_words
    }

    /// The words that the tile counts take in a page's header, at four levels per word.
    pub(crate) fn level_words(&self) -> usize {
        self.levels.len().div_ceil(4)
    }
}

/// The input of each column. A raw row stores its numbers and its texts without gaps: if only the columns 1 and 3 have
/// a value, these are its numbers 0 and 1.
fn column_inputs(view: &ViewPlan, plan: &LadderPlan) -> Vec<ColumnInput> {
    let mut next_value = 0;
    let mut next_text = 0;
    let mut inputs = Vec::with_capacity(plan.columns.len());
    for column in &plan.columns {
        let measure = &view.measures[column.measure];
        let value = measure.value.is_some().then_some(next_value);
        next_value += usize::from(value.is_some());
        let text = measure.has_text().then_some(next_text);
        next_text += usize::from(text.is_some());
        inputs.push(ColumnInput { measure: column.measure as u32, value, text, is_ranked: measure.rank.is_some() });
    }
    inputs
}

/// The collections that the accumulators (`keeps`) of each column need.
fn collections_of_cells(view: &ViewPlan, plan: &LadderPlan, cells: &[CellSpec]) -> Vec<CollectionSpec> {
    let mut specs = Vec::new();
    for (column, cell) in cells.iter().enumerate() {
        let kinds = CollectionKind::of(cell.keeps, exact_limits(view, plan.columns[column].measure));
        specs.extend(kinds.map(|collects| CollectionSpec { column, collects }));
    }
    specs
}

fn table_shape(source: &SourcePlan, view: &ViewPlan) -> Option<TableShape> {
    let dated = source.table().and_then(|table| table.dated);
    view.table.clone().map(|row| TableShape {
        row,
        is_dated: dated.is_some(),
        is_row_view: view.is_row_view(),
        keeps_rows_ahead: dated.is_some() && source.level >= FormatLevel::FUTURE_TABLE_ROWS,
        ttl: dated.and_then(|dated| dated.ttl),
    })
}

/// Groups the windows of a ladder's features, and the ladder's longest window, by their anchors.
fn group_windows(view: &ViewPlan, ladder: usize, longest: Option<WindowTail>) -> Vec<WindowGroup> {
    let mut groups = vec![WindowGroup::new(WindowAnchor::EVALUATION_TIME)];
    let mut add = |anchor: WindowAnchor, tail: Option<WindowTail>, needs_collections: bool| {
        let at = groups.iter().position(|group| group.anchor == anchor).unwrap_or(groups.len());
        if at == groups.len() {
            groups.push(WindowGroup::new(anchor));
        }
        if let Some(tail) = tail {
            // While a pass merges collections, it normally stops only at the edges of windows that need them. The pass
            // must stop at every edge, though, if edges cut tiles (exact windows) or reset the running state (disjoint
            // windows, called panes).
            let must_stop_at_edge = view.ladders[ladder].exact || anchor.panes().is_some();
            groups[at].add(tail, needs_collections || must_stop_at_edge);
        }
    };

    for feature in view.features.iter().filter(|feature| feature.ladder == ladder) {
        let needs_collections =
            feature.window.last_n().is_some() || AnswerSpec::of(view, feature).collection().is_some();
        let (anchor, tail) = WindowAnchor::of(feature.window, feature.shift);
        add(anchor, tail, needs_collections);

        // Some operators compare their window with a second one, the baseline.
        if let Some(baseline) = feature.operator.baseline() {
            let (anchor, tail) = WindowAnchor::of(baseline.window, feature.shift);
            add(anchor, tail, false);
        }
    }
    add(WindowAnchor::EVALUATION_TIME, longest, false);
    groups
}

fn bit_mask(indexes: impl Iterator<Item = usize>) -> u64 {
    indexes.fold(0, |mask, index| mask | (1 << index))
}

/// The sizes up to which the collections of a measure are exact.
fn exact_limits(view: &ViewPlan, measure: usize) -> ExactLimits {
    let measure_plan = &view.measures[measure];
    // A deliberate bug that only tests enable.
    if enabled(Mutation::Q4SharedLimit) {
        let alike = view
            .measures
            .iter()
            .filter(|other| other.value == measure_plan.value && other.filter == measure_plan.filter);
        return ExactLimits::of(alike.filter_map(|other| other.exact_up_to).max());
    }
    measure_plan.exact_limits()
}

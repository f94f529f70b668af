//! The plan: compiled definitions, in which all names are resolved to indexes.
//!
//! A *source* reads the fields of a record into numbered *slots*. What one event contributes to a view is a *row*. A
//! view aggregates *measures* over its rows, each a filter and an input value.
//!
//! The aggregates of one slice of time form a *tile*, with a *column* for each measure. A *ladder* holds the tiles of
//! an entity in *levels*, from fine and recent to coarse and old. A level's *hop* is the length of its tiles, and its
//! *span* is how far back they reach. For example, windows of 5m and 24h can use one level with a hop of 5s and a span
//! of 5m, and one with 30m and 24h. A *feature* applies an operator to one column over a window.
//!
//! The *control log* numbers all changes to the definitions. Entry n applies from a point in the event log, its
//! *activation*. Plan n is compiled only from entry n and plan n - 1, so no state depends on when a node switched.
//! Adding a feature never changes another: old measures retain their columns, new ones start at the activation, and a
//! window that the old ladders do not cover gets a new ladder.
//!
//! The comments below use this notation:
//! - `ts` is the event time of a row, and T is the maximum event time so far. A *tick* is one microsecond.
//! - The *slack* is how far before T a read may be evaluated. Tiles stay in each level that much longer than its span.
//! - `floor_hop` rounds a time down to a multiple of the hop.
//! - The *tail* of a window is its old end, and the *head* its new end.

mod backfill;
mod before_image;
mod calendar;
mod copy_risk;
mod coverage;
mod derived_feature;
mod derived_source;
mod doubts;
mod entity_size;
mod erasure;
mod field;
mod fill;
mod format;
mod joined;
mod key_spelling;
mod lineage;
mod measure;
mod metadata;
mod missing;
mod operator;
mod past;
mod places;
mod push;
mod requested;
mod result_size;
mod row_key;
mod row_share;
mod scope;
mod seniority;
mod sequence;
mod session;
pub mod sink;
mod source_kind;
mod source_list;
mod stream;
mod succession;
mod table;
mod undated;
mod undecided;
mod window;

use std::sync::Arc;

pub use crate::expression::{ListType, ResultType};
pub use backfill::{BackfillLog, BackfillPlan, ViewBackfill};
pub use calendar::{CalendarUnit, CalendarWindow, ZoneName};
pub use copy_risk::{ChangingInput, CopyRisk, copy_warnings};
pub(crate) use coverage::first_whole_time;
pub use coverage::{CoverageStart, FeatureCoverage, LostRows};
pub use derived_feature::{DerivedFeature, FormulaInput, RequestValue};
pub use derived_source::{DerivationGraph, DerivedPast, DerivedPlan, LookupInput, LookupPlan};
pub use doubts::{ConfirmedSnapshots, DoubtCounters, NewestDoubt};
pub use entity_size::{LargestEntity, LargestPage};
pub use erasure::{ErasureRules, FallbackKey, FormerKeys, LogLineage, NamedKey, RecordKeys};
pub use field::{ErrorPolicy, FieldEncoding, FieldPlan, FieldRules, NULL_SPELLINGS, ReadingVersion, RecordPart};
pub use fill::FillPlan;
pub use format::{BinaryFormat, CsvFormat, RecordFormat, SchemaIdKind};
pub use joined::{JoinInput, JoinPlan, JoinedViewPlan, ReadableView};
pub use key_spelling::ReadKeyEncoder;
pub use lineage::FeatureLineage;
pub use measure::{Measure, MeasureType};
pub use metadata::{DeclaredMetadata, ObjectKind, ObjectMetadata, PlanMetadata};
pub use missing::MissingPolicy;
pub use operator::{
    AccumulatorSet, AnomalyBaseline, ExactLimits, Operator, OperatorArgument, PercentileLevel, SECONDS, SigmaThreshold,
    VarianceKind,
};
pub use past::{EarlierFormat, EarlierTimeRules, IdAnchor, IdRules, KnownVersions, PlanImports, SourcePast};
pub use places::{DataPlace, DeclaredPlaces, PlaceRights, PlaceScope};
pub use push::{PushPlan, PushReturns};
pub use requested::{QualifiedName, ReadCatalog, UnknownName};
pub use row_key::RowKeyPlan;
pub use row_share::RowShare;
pub use scope::ObjectScope;
pub use seniority::ViewSeniority;
pub use sequence::{SequenceField, record_fields};
use serde::{Deserialize, Serialize};
pub use session::SessionWindow;
pub use source_kind::SourceKind;
pub use source_list::SourceList;
pub use stream::{SourceGap, SourceStream, StreamState, TopicBinding};
pub use succession::{SourceSuccession, SourceTakeover};
pub use table::{DateOrder, DatedRows, DecimalMark, TableField, TableFiles, TablePlan, TableRow, TableValue};
pub use undated::UndatedPolicy;
pub use window::{ExponentialDecay, Window, WindowShift, default_hop};

use crate::erasure::ErasureList;
use crate::expression::Expression;
use crate::format_level::FormatLevel;
use crate::ids::{ControlIndex, PartitionId, SourceId, ViewId};
use crate::limits;
use crate::number::NumericDomain;
pub use crate::path::{PathStep, folded_name};
use crate::shared::SharedVec;
pub use crate::time::epoch::TimeUnit;
use crate::time::{Span, Timestamp};

/// Index of a field in [`SourcePlan::fields`].
pub type FieldSlot = usize;

/// The executable definitions of a project at one control index.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Plan {
    /// The control entry that introduced this plan; 0 for the first plan of a cluster.
    pub index: ControlIndex,
    /// The name of the project, which is the namespace of its views.
    pub project: String,
    /// Indexed by [`SourceId`]. Sources of the previous plan keep their index.
    pub sources: SourceList,
    /// The feature views and tables, sorted by name.
    pub views: SharedVec<ViewPlan>,
    /// One hidden view for each declared source with `row_key`. Reads cannot refer to these views.
    #[serde(skip)]
    pub row_views: Vec<ViewPlan>,
    /// Sorted by name. No state depends on joined views.
    #[serde(skip)]
    pub joined_views: SharedVec<JoinedViewPlan>,
    /// Named ordered lists of features.
    pub services: SharedVec<ServicePlan>,
    /// Which earlier events are missing from columns that were added to a running cluster: see [`Plan::activated_at`].
    #[serde(default)]
    pub coverage: Vec<CoverageStart>,
    /// Sorted by name. An event is passed to sink n as a row with the view index [`Plan::first_trigger`] + n, which
    /// follows the indexes of all real views. No state depends on sinks.
    #[serde(skip)]
    pub sinks: Vec<Arc<sink::SinkPlan>>,
    #[serde(skip)]
    pub backfills: BackfillLog,
    #[serde(skip)]
    pub erasures: ErasureList,
    #[serde(skip)]
    pub metadata: Arc<PlanMetadata>,
}

/// Each of these borrowed types answers the questions about one aspect of the plan.
impl Plan {
    #[must_use]
    pub fn reads(&self) -> ReadCatalog<'_> {
        ReadCatalog { plan: self }
    }

    #[must_use]
    pub fn feature_coverage(&self) -> FeatureCoverage<'_> {
        FeatureCoverage { plan: self }
    }

    #[must_use]
    pub fn derivations(&self) -> DerivationGraph<'_> {
        DerivationGraph { plan: self }
    }

    #[must_use]
    pub fn erasure_rules(&self) -> ErasureRules<'_> {
        ErasureRules { plan: self }
    }

    #[must_use]
    pub fn key_encoder(&self) -> ReadKeyEncoder<'_> {
        ReadKeyEncoder { plan: self }
    }

    #[must_use]
    pub fn lineage(&self) -> FeatureLineage<'_> {
        FeatureLineage { plan: self }
    }

    #[must_use]
    pub fn imports(&self) -> PlanImports<'_> {
        PlanImports { plan: self }
    }
}

impl Plan {
    #[must_use]
    pub fn view(&self, name: &str) -> Option<&ViewPlan> {
        self.view_index(name)
            .map(|index| &self.views[index])
            .or_else(|| self.row_views.iter().find(|view| view.name == name))
    }

    /// The index into [`Plan::views`] of the view of this name.
    #[must_use]
    pub fn view_index(&self, name: &str) -> Option<usize> {
        self.views.binary_search_by(|view| view.name.as_str().cmp(name)).ok()
    }

    /// Where a view's records come from.
    ///
    /// # Panics
    /// If the view is not one of this plan's.
    #[must_use]
    pub fn source_of(&self, view: &ViewPlan) -> &SourcePlan {
        &self.sources[view.source]
    }

    /// An upper bound on the size of one entity of a view.
    ///
    /// # Panics
    /// If the view is not one of this plan's.
    #[must_use]
    pub fn largest_entity(&self, view: &ViewPlan) -> LargestEntity {
        if let Some(row) = &view.table {
            return LargestEntity::of_table(row.bytes_max());
        }
        LargestEntity::new(&view.ladders, &view.measures, self.source_of(view).slack)
    }

    #[must_use]
    pub fn source(&self, id: SourceId) -> Option<&SourcePlan> {
        self.sources.by_id(id)
    }

    /// Finds a feature of the source that keeps its last value forever, like a profile attribute. Also returns its
    /// view.
    #[must_use]
    pub fn lifetime_last(&self, source: SourceId) -> Option<(&ViewPlan, &FeaturePlan)> {
        let views = self.views.iter().filter(|view| view.source == source);
        let mut features = views.flat_map(|view| view.features.iter().map(move |feature| (view, feature)));
        features.find(|(_, feature)| feature.operator == Operator::Last && feature.window == Window::Lifetime)
    }

    #[must_use]
    pub fn service(&self, name: &str) -> Option<&ServicePlan> {
        self.services.iter().find(|service| service.name == name)
    }
}

/// Where records come from and how they are read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourcePlan {
    /// The name in the definitions.
    pub name: String,
    /// The Kafka topic; empty for a table of files. A derived source has its parent's topic, to name schema subjects.
    pub topic: String,
    pub format: RecordFormat,
    /// The declared fields with a path. Computed fields are inlined into the expressions that use them.
    pub fields: SharedVec<FieldPlan>,
    /// Selects the default rules for converting values.
    pub reading: ReadingVersion,
    pub event_timestamp: FieldPlan,
    /// Among records of one partition with the same id, only the first is applied.
    pub event_id: Option<FieldPlan>,
    /// Path of the list whose elements are the events of a record. Lists on the way to it are exploded too.
    pub explode: Option<Vec<PathStep>>,
    /// How far an event may be behind the lateness clock.
    pub allowed_lateness: Span,
    pub lateness_clock: LatenessClock,
    /// How far an event may be ahead of its record's log timestamp.
    pub max_skew: Span,
    /// How far before T a read may be evaluated; at least `max_skew`.
    pub slack: Span,
    pub late_policy: LatePolicy,
    /// What happens to a record that has no timestamp in the log.
    pub undated: UndatedPolicy,
    /// The format level (the version that all nodes support) from the plan's activation on. A fix to the decoding of
    /// records applies only from a certain level, so that nodes of different releases agree on every record.
    #[serde(default)]
    pub level: FormatLevel,
    /// How long an event id is remembered after its arrival. By default, an id is remembered for the allowed lateness
    /// after its event time.
    #[serde(default)]
    pub dedup_window: Option<Span>,
    /// What does not follow from the current definition, such as the lateness rules of earlier versions.
    #[serde(skip)]
    pub past: SourcePast,
    #[serde(skip)]
    pub kind: SourceKind,
    /// Only an event source has other values than the default.
    #[serde(skip)]
    pub push: PushPlan,
}

/// The reference time against which lateness is measured.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum LatenessClock {
    /// The partition's maximum event time before the record.
    #[default]
    EventTime,
    /// The record's append time, if the broker assigns timestamps.
    AppendTime,
}

impl LatenessClock {
    pub const ALL: [Self; 2] = [Self::EventTime, Self::AppendTime];

    /// The name in definitions.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::EventTime => "event_time",
            Self::AppendTime => "append_time",
        }
    }
}

/// How late records are handled. Every policy counts them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum LatePolicy {
    /// Stored as dead letters that need attention.
    #[default]
    DeadLetter,
    /// Stored, but as an expected part of the stream.
    SideOutput,
    /// Not stored. The records remain in the event log.
    Drop,
}

impl LatePolicy {
    pub const ALL: [Self; 3] = [Self::DeadLetter, Self::SideOutput, Self::Drop];

    /// The name in definitions.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::DeadLetter => "dead_letter",
            Self::SideOutput => "side_output",
            Self::Drop => "drop",
        }
    }
}

impl SourcePlan {
    /// Names a partition of this source in a message.
    #[must_use]
    pub fn partition_name(&self, partition: PartitionId) -> String {
        format!("partition {} of `{}`", partition.number(), self.name)
    }

    /// What is read from a record, by slot: the declared fields, the event timestamp, and the event id if there is one.
    pub fn slots(&self) -> impl Iterator<Item = &FieldPlan> + Clone {
        self.fields.iter().chain([&self.event_timestamp]).chain(&self.event_id)
    }

    /// Whether all rows of an exploded record have the same event id.
    #[must_use]
    pub fn rows_share_ids(&self) -> bool {
        match (&self.explode, &self.event_id) {
            (Some(list_path), Some(id)) => !id.path.starts_with(list_path),
            _ => false,
        }
    }

    /// Whether the rows of an exploded record can have different event times.
    #[must_use]
    pub fn rows_have_own_times(&self) -> bool {
        self.explode.as_ref().is_some_and(|list| self.event_timestamp.path.starts_with(list))
    }

    /// How far behind T rows are stored individually rather than in tiles. Never exceeds the slack.
    #[must_use]
    pub fn slack_exact(&self) -> Span {
        limits::SLACK_EXACT.min(self.slack)
    }
}

/// Declared type of a field.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FieldKind {
    Text,
    Bool,
    Number(NumericDomain),
    /// `decimal(38, s)`, with this scale.
    WideDecimal(u8),
    Timestamp,
    /// Only tables have this type. Tables and request values can have vectors and lists.
    Float,
    /// A vector of this many 32-bit numbers.
    Vector(u16),
    List(ListType),
}

/// Ordered features of one model version.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServicePlan {
    pub name: String,
    /// In order of definition, with unique names.
    pub results: Vec<ServiceResult>,
}

/// One feature of a service.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ServiceResult {
    /// An index into the plan's `views` followed by its `joined_views`.
    pub view: usize,
    /// The index among the results of that view.
    pub result: usize,
}

/// A compiled feature view.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ViewPlan {
    /// Stable across plans.
    pub id: ViewId,
    pub name: String,
    /// The entity's name.
    pub entity: String,
    pub source: SourceId,
    /// Join keys in the entity's order, by name. Without any, the view has one entity.
    pub keys: Vec<(String, JoinKey)>,
    pub filter: Option<Expression>,
    /// Values get the status `OUTSIDE_MAX_AGE` if the newest event is older.
    pub max_age: Option<Span>,
    #[serde(default)]
    pub missing: MissingPolicy,
    /// Shared by features; index 0 is always the view's rows (no filter, no value).
    pub measures: SharedVec<Measure>,
    /// Never empty; a view whose windows were extended after activation has several.
    pub ladders: Vec<LadderPlan>,
    /// In order of definition.
    pub features: SharedVec<FeaturePlan>,
    /// In order of definition, but each after those it uses.
    pub derived: SharedVec<DerivedFeature>,
    /// The request values that a read may send per entity, in order of definition.
    pub request: Vec<RequestValue>,
    /// `None` unless a backfill has built some of its ladders.
    #[serde(skip)]
    pub backfilled: Option<ViewBackfill>,
    /// Set for the view of a table, which has neither features nor derived ones.
    #[serde(skip)]
    pub table: Option<TableRow>,
    /// Set in the private plan of a training set's label. Exact windows then keep any number of rows in a tile, and
    /// the copy of an event never counts, however late it comes. An event whose value or condition is null flags the
    /// result, because it may be an outcome that has lost a field.
    #[serde(skip)]
    pub is_label: bool,
}

impl ViewPlan {
    /// A bit for each measure that has a value, and is not just counted.
    #[must_use]
    pub fn value_measures(&self) -> u64 {
        let with_value = self.measures.iter().enumerate().filter(|(_, measure)| measure.value.is_some());
        with_value.map(|(index, _)| 1 << index).sum()
    }

    /// The result names in reply order: features, then derived features; or the fields of a table.
    pub fn results(&self) -> impl Iterator<Item = &str> {
        ReadableView::Stored(self).results()
    }

    /// The type of a result in replies and training sets.
    ///
    /// # Panics
    /// If `result` is no index among [`ViewPlan::results`].
    #[must_use]
    pub fn result_type(&self, result: usize) -> ResultType {
        if let Some(row) = &self.table {
            return row.fields[result].value.result_type();
        }
        let Some(feature) = self.features.get(result) else {
            return ResultType::Scalar(self.derived[result - self.features.len()].formula.of);
        };
        let column = self.ladders[feature.ladder].columns[feature.column];
        self.measures[column.measure].result_type(feature.operator, feature.field.as_ref())
    }

    /// The greatest [`LadderPlan::reach`]; `None` if that is unbounded.
    #[must_use]
    pub fn reach(&self) -> Option<Span> {
        self.ladders.iter().try_fold(Span(0), |most, ladder| Some(most.max(ladder.reach()?)))
    }

    /// The index among [`ViewPlan::results`] of the result of this name.
    #[must_use]
    pub fn result_index(&self, name: &str) -> Option<usize> {
        self.results().position(|result| result == name)
    }
}

/// One part of a key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum JoinKey {
    /// A field's text, or its number verbatim.
    Field(FieldSlot),
    /// An expression of type text or integer.
    Computed(Expression),
}

/// One tile ladder: the levels its windows need, finest first, and the columns it keeps.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LadderPlan {
    /// Finest first; level 0 has a hop that divides [`limits::EVALUATION_TIME_STEP`]; each hop divides the next; no
    /// span is shorter than the one before.
    pub levels: Vec<LadderLevel>,
    /// Whether lifetime features use the ladder. If so, tiles that leave level 0 are also merged into one permanent
    /// aggregate per entity.
    pub lifetime: bool,
    /// Whether its windows are exact. If so, a tile also stores its rows, up to [`limits::EXACT_ROWS_MAX`].
    pub exact: bool,
    /// Set if the ladder serves the calendar quarters and years of a time zone. Each tile of its last level is then one
    /// quarter, because tiles of a fixed length would be too many.
    #[serde(default)]
    pub quarters: Option<CalendarWindow>,
    /// Column 0 is always measure 0, the view's rows. A measure has several columns if a later feature needed
    /// additional accumulators.
    pub columns: Vec<ColumnPlan>,
}

impl LadderPlan {
    /// The level that reaches furthest back; `None` if the ladder only has lifetime aggregates.
    #[must_use]
    pub fn longest(&self) -> Option<LadderLevel> {
        let last = *self.levels.last()?;
        // A ladder that serves only lifetime windows still has a level, whose span is 0.
        let is_lifetime_only = self.lifetime && last.span <= Span(0);
        if is_lifetime_only { None } else { Some(last) }
    }

    /// The maximum age of a row that can affect a read, including rounding; `None` with lifetime windows.
    #[must_use]
    pub fn reach(&self) -> Option<Span> {
        if self.lifetime {
            return None;
        }
        let LadderLevel { hop, span } = *self.levels.last()?;
        let longest_tile = self.quarters.map_or(hop, CalendarWindow::longest);
        Some(span + longest_tile + limits::EVALUATION_TIME_STEP)
    }

    /// Whether its levels can separate the rows of a window from all other rows. Exact ladders serve only exact
    /// windows, and those of quarters only their quarters and years.
    #[must_use]
    pub fn covers(&self, window: Window, shift: WindowShift) -> bool {
        if window.is_exact() != self.exact || window.quarters() != self.quarters {
            return false;
        }
        match window.tail() {
            Some(LadderLevel { hop, span }) => self.levels.iter().any(|level| level.covers(shift.reach(span), hop)),
            None => self.lifetime,
        }
    }

    /// The maximum number of tiles that an entity can have in each level.
    pub fn tiles_max(&self, slack: Span) -> impl Iterator<Item = i64> {
        // A level holds the time between the span of the next finer level and its own span, plus a partial tile at each
        // end. Level 0 holds its whole span plus the slack, as if a finer level had the span `-slack`.
        let widened_slack = slack + limits::EVALUATION_TIME_STEP;
        let mut finer_span = Span(-widened_slack.0);
        self.nominal_levels().map(move |level| {
            let held = level.span.0.saturating_sub(finer_span.0);
            finer_span = level.span;
            (held / level.hop.0).saturating_add(2)
        })
    }

    /// The levels, except that a level of quarters has the length of the shortest quarter as its hop.
    pub fn nominal_levels(&self) -> impl Iterator<Item = LadderLevel> {
        self.levels.iter().enumerate().map(|(at, level)| match self.quarters {
            Some(_) if at + 1 == self.levels.len() => LadderLevel { hop: Span::seconds(90 * 86_400), ..*level },
            _ => *level,
        })
    }
}

/// One resolution of a ladder.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LadderLevel {
    /// The length of the level's tiles.
    pub hop: Span,
    /// The longest window served at this hop; 0 for a level that only covers the slack and one partial tile.
    pub span: Span,
}

impl LadderLevel {
    /// Whether this level and the finer ones can compute a window of this length and `hop`. Rounding to a longer hop
    /// than the level's moves the tail back by up to the difference of the hops, which the span must include.
    ///
    /// For example, a window of 60m with a hop of 10m starts at 11:00 when read at 12:09. A level with a hop of 1m
    /// needs a span of 69m to reach that far.
    #[must_use]
    pub fn covers(self, window: Span, hop: Span) -> bool {
        hop.0 % self.hop.0 == 0 && self.span.0 >= window.0.saturating_add(hop.0 - self.hop.0)
    }

    /// Tiles that start before the returned time have left the level when T is `t_max`, since no supported read needs
    /// them at this resolution. The slack is widened to a whole [`limits::EVALUATION_TIME_STEP`], so that an evaluation
    /// time that is rounded down is still covered.
    #[must_use]
    #[inline]
    pub fn boundary(self, t_max: Timestamp, slack: Span) -> Timestamp {
        ((t_max - slack).floor(limits::EVALUATION_TIME_STEP) - self.span).floor(self.hop)
    }
}

/// A measure kept in a ladder.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ColumnPlan {
    /// Index into [`ViewPlan::measures`].
    pub measure: usize,
    /// The accumulators in addition to the row count.
    pub accumulators: AccumulatorSet,
    /// The control index at whose activation the column started. Earlier rows are not included.
    pub since: ControlIndex,
}

/// One named result.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FeaturePlan {
    /// `name_window` (`spend_5m`, `spend_lifetime`), or just `name` if the definition uses `window:`.
    pub name: String,
    pub operator: Operator,
    /// Index into [`ViewPlan::ladders`].
    pub ladder: usize,
    /// Index into that ladder's columns.
    pub column: usize,
    pub window: Window,
    pub shift: WindowShift,
    /// The value that replaces null, in the result type. The default of a float result keeps its written scale.
    pub default: Option<ConstantValue>,
    /// For a result of a sequence, the field of the stored records that it returns.
    pub field: Option<SequenceField>,
}

/// A value written in definitions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ConstantValue {
    /// A number, exactly: unscaled x 10^-scale.
    Number {
        /// value x 10^scale
        unscaled: i64,
        domain: NumericDomain,
    },
    Bool(bool),
    Text(String),
    Timestamp(Timestamp),
}

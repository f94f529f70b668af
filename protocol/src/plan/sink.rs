//! Compiled sinks: when a record is triggered and what it contains. `destination` defines where records are sent,
//! `body` their form for an HTTP endpoint, and `model` how they are scored.
//!
//! A record is a list of values, one per slot. The first slots are its columns; the others only serve conditions, a
//! body and request values.

mod body;
mod decision;
mod destination;
mod model;

pub use self::body::{BodyTemplate, BodyValue};
pub use self::decision::{DecisionLog, PushValues};
pub use self::destination::{
    EntityKeyType, HttpDestination, KafkaDestination, RedisDestination, RedisLayout, SinkDestination, SinkFormat,
};
pub use self::model::{ModelErrorPolicy, ModelPlan, ModelProtocol, TensorType};
use super::{JoinKey, Plan, ResultType};
use crate::expression::Expression;
use crate::ids::{ControlIndex, SourceId};
use crate::position::ActivationPoint;
use crate::time::Span;

/// Index into [`SinkPlan::slots`].
pub type SlotIndex = usize;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SinkPlan {
    pub name: String,
    /// The number of the definitions change that added the sink. A sink that is removed and added again is a new sink.
    pub since: ControlIndex,
    /// The offsets at which that change took effect. Earlier events trigger nothing.
    pub start: ActivationPoint,
    /// The source of the first view. The events of this source trigger the sink.
    pub source: SourceId,
    /// The entity of the first view.
    pub entity: String,
    /// The slack of the source: how far behind the newest event a read may be evaluated.
    pub slack: Span,
    pub trigger: SinkTrigger,
    pub interval: Option<SinkInterval>,
    pub slots: Vec<SinkSlot>,
    /// The number of slots that are sent. The last of them is [`Self::EVENT_TIMESTAMP`].
    pub columns: usize,
    /// The values that are taken from the triggering event, each with the slot that receives it.
    pub inputs: Vec<(SlotIndex, EventInput)>,
    /// Never empty.
    pub views: Vec<SinkView>,
    pub conditions: Vec<SinkCondition>,
    pub model: Option<ModelPlan>,
    pub destination: SinkDestination,
    /// The slot with the offsets at which the views were read, which let a training set reproduce the record. Set if
    /// the sink lists a table or a joined view.
    pub tokens: Option<SlotIndex>,
    /// The slot of the column [`Self::INEXACT_INPUT`]. Set if the sink reads a view with lookups.
    pub inexact_input: Option<SlotIndex>,
    /// Whether ingest pauses when the sink falls behind (`behind: pause`).
    pub pauses_ingest: bool,
    /// Set for `trigger: decision`.
    pub decision: Option<DecisionLog>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SinkTrigger {
    Event,
    Change,
    Read,
    /// A read or a push that names the sink's service.
    Decision,
    /// The sink has `every` and no other trigger.
    Interval,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SinkInterval {
    pub every: Span,
    /// How long after its end an interval closes.
    pub wait: Span,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SinkSlot {
    pub name: String,
    /// The type of the value. A timestamp is held as an integer: microseconds since 1970.
    pub of: ResultType,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EventInput {
    /// A join key of another entity.
    Key(JoinKey),
    Value(Expression),
}

/// What a sink reads from one view.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SinkView {
    /// An index into the plan's `views` followed by its `joined_views`.
    pub view: usize,
    pub name: String,
    /// Whether the view's entity or source differs from the sink's, so that another node may hold its state. Always
    /// true for tables and joined views.
    pub is_joined: bool,
    /// The slots that hold the view's join keys.
    pub keys: Vec<SlotIndex>,
    /// The event field for each request value of the view, if the source has one of that name.
    pub request: Vec<Option<SlotIndex>>,
    pub current: ResultSlots,
    /// The results that are evaluated just before the event.
    pub previous: ResultSlots,
}

/// Results of a view, and the slot of each.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ResultSlots {
    pub results: Vec<usize>,
    pub slots: Vec<SlotIndex>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SinkCondition {
    /// The condition, whose inputs are slot indexes.
    pub expression: Expression,
    /// Whether the expression must be true, or must not be. `becomes: X` compiles to two conditions: X must hold for
    /// the current values, and must not hold for the previous ones.
    pub must_hold: bool,
    pub stage: ConditionStage,
}

/// The first moment at which all inputs of a condition are known.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ConditionStage {
    /// The condition needs only the triggering event.
    Event,
    /// After the views have been read.
    Features,
    /// After the model has answered.
    Prediction,
}

impl SinkPlan {
    pub const EVENT_TIMESTAMP: &str = "event_timestamp";
    /// An additional column of Parquet files.
    pub const CREATED_TIMESTAMP: &str = "created_timestamp";
    /// The column of Parquet files with the evaluation time. The input of a training set uses the same name.
    pub const AS_OF: &str = "as_of";
    /// The name of a header, and of its slot.
    pub const TOKENS: &str = "featuregrid-tokens";
    /// The key in a Parquet file's metadata for the latest erasure that the writer had applied, if any. All rows of the
    /// file precede any later erasure.
    pub const LAST_ERASURE: &str = "featuregrid-erasure";
    pub const PREDICTION: &str = "prediction";
    /// The column that tells whether any value of the record has the flag `inexact_input`.
    pub const INEXACT_INPUT: &str = "inexact_input";

    #[must_use]
    pub fn columns(&self) -> &[SinkSlot] {
        &self.slots[..self.columns]
    }

    /// The slots of the join keys of the sink's entity.
    #[must_use]
    pub fn keys(&self) -> &[SlotIndex] {
        &self.views[0].keys
    }

    pub fn own_views(&self) -> impl Iterator<Item = &SinkView> {
        self.views.iter().filter(|view| !view.is_joined)
    }

    /// Whether the sink is driven by the event log, and so has a position in it. The others log calls.
    #[must_use]
    pub fn follows_log(&self) -> bool {
        !matches!(self.trigger, SinkTrigger::Read | SinkTrigger::Decision)
    }

    /// Whether a record replaces the previous one of its entity, and so must have the newest values.
    #[must_use]
    pub fn is_cache(&self) -> bool {
        matches!(self.destination, SinkDestination::Redis(_))
    }

    #[must_use]
    pub fn is_transactional(&self) -> bool {
        matches!(self.destination, SinkDestination::Kafka(KafkaDestination { is_exactly_once: true, .. }))
    }

    /// Whether this sink can resume from the log positions that `earlier` has reached.
    #[must_use]
    pub fn continues(&self, earlier: &Self, sources: &super::SourceList) -> bool {
        (&self.name, &self.entity) == (&earlier.name, &earlier.entity)
            && (self.source == earlier.source || sources.continues(self.source, earlier.source))
            && self.follows_log() == earlier.follows_log()
    }
}

impl Plan {
    #[must_use]
    pub fn logs_reads(&self) -> bool {
        self.sinks.iter().any(|sink| sink.trigger == SinkTrigger::Read)
    }

    #[must_use]
    pub fn logs_decisions(&self, service: &str) -> bool {
        self.sinks.iter().filter_map(|sink| sink.decision.as_ref()).any(|log| log.service == service)
    }

    /// Whether the events of a source trigger any sink.
    #[must_use]
    pub fn triggers_sinks(&self, source: SourceId) -> bool {
        self.sinks.iter().any(|sink| sink.source == source && sink.follows_log())
    }

    #[must_use]
    pub fn sink(&self, name: &str) -> Option<&std::sync::Arc<SinkPlan>> {
        self.sinks.iter().find(|sink| sink.name == name)
    }

    /// The topic to which exactly-once sinks commit their positions.
    #[must_use]
    pub fn positions_topic(&self) -> String {
        format!("featuregrid-{}-positions", self.project)
    }

    /// Whether `topic` is the [`Self::positions_topic`] of any project.
    #[must_use]
    pub fn is_positions_topic(topic: &str) -> bool {
        topic.starts_with("featuregrid-") && topic.ends_with("-positions")
    }
}

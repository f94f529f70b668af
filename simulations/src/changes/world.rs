//! The database, the table log and the replicas of a run.

use std::sync::Arc;

use featuregrid_protocol::control::ControlChange;
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::ids::{Offset, SourceId};
use featuregrid_protocol::plan::{Plan, ViewPlan};
use featuregrid_protocol::position::{ActivationPoint, OffsetVector};
use featuregrid_protocol::table_log::TableSegment;
use featuregrid_protocol::time::{Span, Timestamp};

use super::checks::AnsweredRead;
use super::database::OrderDatabase;
use super::reference::OrderVersions;
use crate::definitions::{DefinitionParts, plan_after};
use crate::loaders::{LoaderWorld, RANGES, REPLICAS, RunContext, SimTopic, TableReplica};

pub(super) const DEFINITIONS: &str = include_str!("../definitions/changes.yaml");
pub(super) const ORDERS: SourceId = SourceId(0);

pub(super) struct OrderWorld {
    pub(super) run: RunContext,
    pub(super) parts: DefinitionParts,
    pub(super) plan: Arc<Plan>,
    /// The same views over events.
    pub(super) reference_plan: Arc<Plan>,
    pub(super) database: OrderDatabase,
    pub(super) segments: Vec<TableSegment>,
    /// The order versions in `segments`.
    pub(super) versions: OrderVersions,
    /// The newest event time of an erased version.
    pub(super) newest_erased: Option<Timestamp>,
    pub(super) replicas: [TableReplica; REPLICAS],
    /// Under the current definitions.
    pub(super) served: Vec<AnsweredRead>,
}

impl OrderWorld {
    pub(super) fn new(seed: u64) -> Self {
        let parts = DefinitionParts(["rows", "fees"].into());
        let plan = first_plan(&parts);
        let mut world = Self {
            run: RunContext::new(seed),
            reference_plan: reference_plan(&parts),
            database: OrderDatabase::new(SimTopic::new(seed.is_multiple_of(2))),
            segments: Vec::new(),
            versions: OrderVersions::default(),
            newest_erased: None,
            replicas: std::array::from_fn(|_| TableReplica::new(&plan)),
            served: Vec::new(),
            parts,
            plan,
        };
        (0..20).for_each(|_| world.advance(Span::seconds(8)));
        world
    }

    pub(super) fn catch_up(&mut self) {
        (0..REPLICAS).for_each(|replica| _ = self.follow(replica, ORDERS, self.head(ORDERS).end));
    }
}

impl LoaderWorld for OrderWorld {
    type Table = SourceId;

    fn run(&mut self) -> &mut RunContext {
        &mut self.run
    }

    fn plan(&self) -> &Arc<Plan> {
        &self.plan
    }

    fn view(&self, _: SourceId) -> &ViewPlan {
        &self.plan.row_views[0]
    }

    fn topic(&self) -> &SimTopic {
        &self.database.topic
    }

    fn segments(&self, _: SourceId) -> &[TableSegment] {
        &self.segments
    }

    fn append(&mut self, _: SourceId, segment: &TableSegment) {
        let known = self.versions.0.len();
        self.versions.append(segment);
        self.versions.0[known..].iter().for_each(|version| self.run.note(version.to_string()));
        self.segments.push(segment.clone());
    }

    fn follow(&mut self, replica: usize, source: SourceId, end: Offset) -> &mut TableReplica {
        let replica = &mut self.replicas[replica];
        replica.follow(source, &self.segments, end);
        replica
    }

    fn advance(&mut self, most: Span) {
        self.run.advance(most);
        (0..self.run.random.below(5)).for_each(|_| self.database.change(&mut self.run));
        self.database.topic.clean(self.head(ORDERS).cursor.position, &mut self.run);
    }
}

pub(super) fn reference_plan(parts: &DefinitionParts) -> Arc<Plan> {
    first_plan(&parts.toggled("rows"))
}

pub(super) fn first_plan(parts: &DefinitionParts) -> Arc<Plan> {
    let genesis =
        ControlChange::genesis(FormatLevel::NEWEST, RANGES, OffsetVector::default(), parts.select(DEFINITIONS));
    plan_after(None, genesis, &ActivationPoint::default())
}

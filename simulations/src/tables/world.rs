//! The sources, the table logs and the replicas of a run.

use std::collections::BTreeMap;
use std::sync::Arc;

use featuregrid_actors::listing::SourceFile;
use featuregrid_protocol::definition::compile;
use featuregrid_protocol::ids::{ControlIndex, Offset};
use featuregrid_protocol::plan::{Plan, ViewPlan};
use featuregrid_protocol::table_log::{SegmentHead, TableRecord, TableSegment};
use featuregrid_protocol::time::{Span, Timestamp};
use serde_json::json;

use super::reference::ReferenceTable;
use super::sources::{SimExports, SimProfiles, USERS};
use crate::loaders::{LoaderWorld, REPLICAS, RunContext, SimTopic, TableReplica};

pub(super) const DEFINITIONS: &str = include_str!("../definitions/tables.yaml");

/// The views, with their indices in the plan. `Spend` is no table, but its events are stored like a table log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SimTable {
    Profiles,
    Spend,
    Tastes,
}

impl SimTable {
    /// The tables that have a loader.
    pub(super) const ALL: [Self; 2] = [Self::Profiles, Self::Tastes];
}

pub(super) const VIEWS: [SimTable; 3] = [SimTable::Profiles, SimTable::Spend, SimTable::Tastes];

pub(super) struct TableWorld {
    pub(super) plan: Arc<Plan>,
    pub(super) run: RunContext,
    topic: SimTopic,
    pub(super) profiles: SimProfiles,
    pub(super) exports: SimExports,
    /// When each user was last erased.
    pub(super) erased: BTreeMap<String, Timestamp>,
    /// By [`SimTable`].
    pub(super) logs: [ReferenceTable; 3],
    pub(super) replicas: [TableReplica; REPLICAS],
}

impl TableWorld {
    pub(super) fn new(seed: u64) -> Self {
        let plan = compile(DEFINITIONS, "tables.yaml", None, ControlIndex(0));
        let plan = Arc::new(plan.unwrap_or_else(|errors| unreachable!("{errors}")));
        let mut world = Self {
            run: RunContext::new(seed),
            profiles: SimProfiles::default(),
            topic: SimTopic::new(seed.is_multiple_of(2)),
            exports: SimExports::default(),
            erased: BTreeMap::new(),
            logs: Default::default(),
            replicas: [TableReplica::new(&plan), TableReplica::new(&plan)],
            plan,
        };
        world.exports.export(0, world.run.now, &mut world.run.random);
        (0..20).for_each(|_| world.advance(Span::seconds(8)));
        world
    }

    pub(super) fn catch_up(&mut self) {
        for (replica, view) in (0..REPLICAS).flat_map(|replica| VIEWS.map(|view| (replica, view))) {
            self.follow(replica, view, self.head(view).end);
        }
    }

    /// Half of the users never pay.
    fn pay(&mut self, value: i64) {
        let user = format!("u{}", 2 * self.run.random.below(USERS / 2));
        let payload = json!({ "user": user, "ts": self.run.now.to_string(), "v": value }).to_string();
        let first = self.head(SimTable::Spend).end;
        let head = SegmentHead { first, end: first + 2, load_time: self.run.now, ..SegmentHead::default() };
        let records = vec![TableRecord { payload: Some(payload.into_bytes()), ..TableRecord::default() }];
        self.append(SimTable::Spend, &TableSegment { head, records, places: Vec::new() });
    }
}

impl LoaderWorld for TableWorld {
    type Table = SimTable;

    fn run(&mut self) -> &mut RunContext {
        &mut self.run
    }

    fn plan(&self) -> &Arc<Plan> {
        &self.plan
    }

    fn view(&self, table: SimTable) -> &ViewPlan {
        &self.plan.views[table as usize]
    }

    fn topic(&self) -> &SimTopic {
        &self.topic
    }

    fn segments(&self, table: SimTable) -> &[TableSegment] {
        &self.logs[table as usize].segments
    }

    fn append(&mut self, table: SimTable, segment: &TableSegment) {
        self.run.note(format!("{table:?} has {} records at {}", segment.records.len(), segment.head.first));
        if let Err(found) = self.logs[table as usize].append(segment) {
            self.run.report.violation = Some(self.run.violation("rows_never_go_back", found));
        }
    }

    fn follow(&mut self, replica: usize, table: SimTable, end: Offset) -> &mut TableReplica {
        let replica = &mut self.replicas[replica];
        replica.follow(self.plan.views[table as usize].source, &self.logs[table as usize].segments, end);
        replica
    }

    fn advance(&mut self, most: Span) {
        self.run.advance(most);
        for _ in 0..self.run.random.below(6) {
            self.run.report.events += 1;
            let value = self.run.report.events as i64;
            match self.run.random.below(20) {
                0 | 1 => self.exports.export(value, self.run.now, &mut self.run.random),
                2 => self.pay(value),
                _ => self.profiles.produce(&mut self.topic, value, &mut self.run),
            }
        }
        self.topic.clean(self.head(SimTable::Profiles).cursor.position, &mut self.run);
    }

    fn files(&self) -> Vec<SourceFile> {
        self.exports.0.values().map(|(file, _)| file.clone()).collect()
    }

    fn file_rows(&self, file: &SourceFile) -> Option<Vec<String>> {
        let (timestamp, (_, value)) = self.exports.0.iter().find(|(_, (it, _))| it == file)?;
        let row = |user| json!({ "user": user, "ts": timestamp.to_string(), "v": value }).to_string();
        Some(SimExports::users(*timestamp).map(row).collect())
    }
}

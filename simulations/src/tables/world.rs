//! The sources, the table logs and the replicas of a run, and what a loader sees of them.

use std::cell::RefCell;
use std::ops::Range;
use std::sync::Arc;

use featuregrid_actors::decode::RawRecord;
use featuregrid_actors::listing::{FolderListing, SourceFile};
use featuregrid_actors::schemas::NeededSchema;
use featuregrid_actors::shard::StoredKey;
use featuregrid_actors::tables::{
    FileShape, LoadError, LoadMode, LoaderPorts, TableLoader, TopicFingerprints, TopicOffsets, TopicState,
};
use featuregrid_protocol::definition::compile;
use featuregrid_protocol::ids::{ControlIndex, Offset};
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::range::RangeId;
use featuregrid_protocol::schema::ParsedSchema;
use featuregrid_protocol::table_log::{SegmentHead, SourcePosition, TableRecord, TableSegment};
use featuregrid_protocol::time::{Span, Timestamp};
use serde_json::json;

use super::reference::ReferenceTable;
use super::replica::{RANGES, TableReplica};
use super::sources::{SimExports, SimTopic, USERS};
use crate::random::RandomStream;
use crate::report::{InvariantViolation, RunReport};

const START: Timestamp = Timestamp(1_767_268_800_000_000);

pub(super) type CheckResult = Result<(), InvariantViolation>;

/// The views, with their indices in the plan. `Spend` is no table, but its events are stored like a table log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SimTable {
    Profiles,
    Spend,
    Tastes,
}

impl SimTable {
    /// Those that have a loader.
    pub(super) const ALL: [Self; 2] = [Self::Profiles, Self::Tastes];
}

pub(super) struct TableWorld {
    pub(super) plan: Arc<Plan>,
    pub(super) now: Timestamp,
    pub(super) random: RandomStream,
    pub(super) topic: SimTopic,
    pub(super) exports: SimExports,
    /// By [`SimTable`].
    pub(super) logs: [ReferenceTable; 3],
    pub(super) replicas: [TableReplica; 2],
    /// Found in an append, which cannot return it.
    pub(super) log_violation: Option<InvariantViolation>,
    pub(super) report: RunReport,
    pub(super) trace: Vec<String>,
}

impl TableWorld {
    pub(super) fn new(seed: u64) -> Self {
        let plan = compile(include_str!("../definitions/tables.yaml"), "tables.yaml", None, ControlIndex(0));
        let plan = Arc::new(plan.unwrap_or_else(|errors| unreachable!("{errors}")));
        let mut world = Self {
            now: START,
            random: RandomStream::new(seed),
            topic: SimTopic::new(seed.is_multiple_of(2)),
            exports: SimExports::default(),
            logs: Default::default(),
            replicas: [TableReplica::new(&plan), TableReplica::new(&plan)],
            plan,
            log_violation: None,
            report: RunReport::default(),
            trace: Vec::new(),
        };
        world.exports.export(0, START, &mut world.random);
        (0..20).for_each(|_| world.advance(Span::seconds(8)));
        world
    }

    pub(super) fn elapsed_ms(&self) -> u64 {
        (self.now - START).0.unsigned_abs() / 1000
    }

    pub(super) fn note(&mut self, line: String) {
        self.trace.push(format!("{} ms: {line}", self.elapsed_ms()));
    }

    pub(super) fn mark(&mut self, name: &'static str) {
        *self.report.marks.entry(name).or_default() += 1;
    }

    pub(super) fn fault(&mut self, name: &'static str) {
        *self.report.faults.entry(name).or_default() += 1;
        self.note(name.to_owned());
    }

    pub(super) fn violation(&self, invariant: &'static str, found: String) -> InvariantViolation {
        InvariantViolation { invariant, at_ms: self.elapsed_ms(), found }
    }

    pub(super) fn head(&self, table: SimTable) -> SegmentHead {
        self.logs[table as usize].segments.last().map(|last| last.head.clone()).unwrap_or_default()
    }

    pub(super) fn new_loader(&self, table: SimTable) -> TableLoader {
        TableLoader::new(Arc::clone(&self.plan), &self.plan.views[table as usize], RANGES, self.head(table), None)
    }

    pub(super) fn follow(&mut self, replica: usize, table: SimTable, end: Offset) {
        self.replicas[replica].follow(self.plan.views[table as usize].source, &self.logs[table as usize].segments, end);
    }

    /// Lets up to `most` pass, in which the sources change.
    pub(super) fn advance(&mut self, most: Span) {
        self.now = self.now + Span(self.random.between(1, most.0));
        for _ in 0..self.random.below(6) {
            self.report.events += 1;
            let value = self.report.events as i64;
            match self.random.below(20) {
                0 | 1 => self.exports.export(value, self.now, &mut self.random),
                2 => self.pay(value),
                _ => self.topic.produce(value, self.now, &mut self.random),
            }
        }
        let read = match self.head(SimTable::Profiles).cursor.position {
            SourcePosition::Topic { next, .. } => next,
            SourcePosition::Unknown | SourcePosition::Files(_) | SourcePosition::Parent(_) => TopicOffsets::new(),
        };
        if self.topic.is_compacted && self.random.chance(200) && self.topic.compact(self.now, &read) {
            self.mark("lost_tombstones");
        }
        // No loader could know a record that retention deletes unread.
        if !self.topic.is_compacted && self.random.chance(10) {
            self.topic.delete_before(&read);
        }
    }

    /// Half of the users never pay.
    fn pay(&mut self, value: i64) {
        let user = format!("u{}", 2 * self.random.below(USERS / 2));
        let payload = json!({ "user": user, "ts": self.now.to_string(), "v": value }).to_string();
        let first = self.head(SimTable::Spend).end;
        let head = SegmentHead { first, end: first + 2, load_time: self.now, ..SegmentHead::default() };
        let records = vec![TableRecord { payload: Some(payload.into_bytes()), ..TableRecord::default() }];
        self.append(SimTable::Spend, &TableSegment { head, records, places: Vec::new() });
    }

    fn append(&mut self, table: SimTable, segment: &TableSegment) {
        self.note(format!("{table:?} has {} records at {}", segment.records.len(), segment.head.first));
        if let Err(found) = self.logs[table as usize].append(segment) {
            self.log_violation = Some(self.violation("rows_never_go_back", found));
        }
    }
}

pub(super) struct SimPorts<'w> {
    pub(super) world: &'w RefCell<TableWorld>,
    pub(super) table: SimTable,
    pub(super) has_faults: bool,
}

impl SimPorts<'_> {
    fn has_fault(&self, name: &'static str) -> bool {
        let mut world = self.world.borrow_mut();
        let happens = self.has_faults && world.random.chance(30);
        if happens {
            world.fault(name);
        }
        happens
    }
}

impl LoaderPorts for SimPorts<'_> {
    type Sort = Vec<(u64, Vec<u8>)>;

    fn now(&self) -> Timestamp {
        self.world.borrow().now
    }

    fn pause(&self, _: Span) -> Result<(), LoadError> {
        Ok(())
    }

    fn sort(&self) -> Result<Self::Sort, LoadError> {
        Ok(Vec::new())
    }

    fn append(&self, segment: &TableSegment) -> Result<Option<Offset>, LoadError> {
        if self.has_fault("freeze") {
            (0..4).for_each(|_| self.world.borrow_mut().advance(Span::seconds(4)));
            let mut successor = self.world.borrow().new_loader(self.table);
            let loaded = successor.load(&Self { has_faults: false, ..*self }, LoadMode::Periodic);
            self.world.borrow_mut().note(format!("successor: {loaded:?}"));
        }
        let is_lost = self.has_fault("lost_append");
        let is_unknown = self.has_fault("lost_reply");
        let mut world = self.world.borrow_mut();
        if let Some(other) =
            world.logs[self.table as usize].segments.iter().find(|it| it.head.first == segment.head.first)
        {
            let end = other.head.end;
            world.mark("zombie_appends");
            return Ok(Some(end));
        }
        if !is_lost {
            world.append(self.table, segment);
        }
        if is_unknown {
            world.mark("unknown_appends");
        }
        if is_lost || is_unknown { Err(LoadError::Interrupted) } else { Ok(None) }
    }

    fn stored_keys(&self, range: RangeId, end: Offset) -> Result<Vec<StoredKey>, LoadError> {
        let world = &mut *self.world.borrow_mut();
        let replica = world.random.below(2) as usize;
        world.follow(replica, self.table, end);
        let view = world.plan.views[self.table as usize].id;
        world.replicas[replica].shard.stored_keys(view, range, end).ok_or(LoadError::Interrupted)
    }

    fn read_log(
        &self,
        offsets: Range<Offset>,
        take: &mut dyn FnMut(TableRecord) -> Result<(), LoadError>,
    ) -> Result<Option<String>, LoadError> {
        let world = self.world.borrow();
        let segments = world.logs[self.table as usize].segments.iter().filter(|it| offsets.contains(&it.head.first));
        segments.flat_map(|segment| &segment.records).cloned().try_for_each(take).map(|()| None)
    }

    fn schema(&self, _: &NeededSchema) -> Result<Arc<ParsedSchema>, LoadError> {
        unreachable!("the records are JSON")
    }

    fn topic(&self) -> Result<TopicState, LoadError> {
        Ok(self.world.borrow().topic.state())
    }

    fn earliest_offsets(&self) -> Result<TopicOffsets, LoadError> {
        let mut world = self.world.borrow_mut();
        world.mark("comparisons");
        Ok(world.topic.earliest.clone())
    }

    fn read_topic(
        &self,
        from: &TopicOffsets,
        _: &TopicFingerprints,
        until: &TopicOffsets,
        take: &mut dyn FnMut(u32, &RawRecord<'_>) -> Result<(), LoadError>,
    ) -> Result<(), LoadError> {
        for (&partition, &from) in from {
            // Producers and the cleaner go on while a loader reads.
            if self.has_fault("slow_read") {
                self.world.borrow_mut().advance(Span::seconds(8));
            }
            if self.has_fault("failed_read") {
                return Err(LoadError::Waiting("the broker does not answer".to_owned()));
            }
            let world = self.world.borrow();
            if from < world.topic.earliest[&partition] {
                return Err(LoadError::RecordsLost);
            }
            let records = world.topic.records.range((partition, from)..(partition, until[&partition]));
            let records: Vec<_> = records.map(|((_, offset), record)| (*offset, record.clone())).collect();
            drop(world);
            for (offset, record) in records {
                let key = Some(record.user.as_bytes());
                let payload = record.payload.as_deref().map(str::as_bytes);
                take(
                    partition,
                    &RawRecord { offset, log_timestamp: record.timestamp, key, payload, ..RawRecord::default() },
                )?;
            }
        }
        Ok(())
    }

    fn files(&self) -> Result<FolderListing, LoadError> {
        let files: Vec<_> = self.world.borrow().exports.0.values().map(|(file, _)| file.clone()).collect();
        Ok(FolderListing::of_plain_files(&files))
    }

    fn read_file(
        &self,
        file: &SourceFile,
        take: &mut dyn FnMut(TableRecord) -> Result<(), LoadError>,
    ) -> Result<FileShape, LoadError> {
        let found = self.world.borrow().exports.0.iter().find(|(_, (it, _))| it == file).map(|(ts, (_, v))| (*ts, *v));
        let (timestamp, value) = found.ok_or(LoadError::Interrupted)?;
        let row = |user| json!({ "user": user, "ts": timestamp.to_string(), "v": value }).to_string();
        let record = |user| TableRecord { payload: Some(row(user).into_bytes()), ..TableRecord::default() };
        SimExports::users(timestamp).map(record).try_for_each(take).map(|()| FileShape::default())
    }
}

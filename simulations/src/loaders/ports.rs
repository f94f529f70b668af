//! What a loader sees of a world, with faults.

use std::cell::RefCell;
use std::ops::Range;
use std::sync::Arc;

use featuregrid_actors::decode::{RawRecord, RecordDecoder};
use featuregrid_actors::listing::{FolderListing, SourceFile};
use featuregrid_actors::schemas::NeededSchema;
use featuregrid_actors::shard::{RecordQuery, StoredKey, StoredRow, TableSection};
use featuregrid_actors::tables::{
    FileShape, LoadError, LoadMode, LoaderPorts, TopicFingerprints, TopicOffsets, TopicState,
};
use featuregrid_protocol::derived::RecordPlace;
use featuregrid_protocol::ids::{Offset, PartitionId, ViewId};
use featuregrid_protocol::key::KeyHash;
use featuregrid_protocol::position::PartitionPosition;
use featuregrid_protocol::range::RangeId;
use featuregrid_protocol::schema::ParsedSchema;
use featuregrid_protocol::table_log::{TableRecord, TableSegment};
use featuregrid_protocol::time::{Span, Timestamp};

use super::{LoaderWorld, REPLICAS, TableReplica};

pub(super) struct SimPorts<'w, W: LoaderWorld> {
    pub(super) world: &'w RefCell<W>,
    pub(super) table: W::Table,
    pub(super) has_faults: bool,
}

impl<W: LoaderWorld> SimPorts<'_, W> {
    fn has_fault(&self, name: &'static str) -> bool {
        let mut world = self.world.borrow_mut();
        let happens = self.has_faults && world.run().random.chance(30);
        if happens {
            world.run().fault(name);
        }
        happens
    }

    /// Queries any replica, after it has reached `end`.
    fn query<T>(
        &self,
        end: Offset,
        query: impl FnOnce(&mut TableReplica, ViewId) -> Option<T>,
    ) -> Result<T, LoadError> {
        let mut world = self.world.borrow_mut();
        let replica = world.run().random.below(REPLICAS as u64) as usize;
        let view = world.view(self.table).id;
        query(world.follow(replica, self.table, end), view).ok_or(LoadError::Interrupted)
    }
}

impl<W: LoaderWorld> LoaderPorts for SimPorts<'_, W> {
    type Sort = Vec<(u64, Vec<u8>)>;

    fn now(&self) -> Timestamp {
        self.world.borrow_mut().run().now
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
            self.world.borrow_mut().run().note(format!("successor: {loaded:?}"));
        }
        let is_lost = self.has_fault("lost_append");
        let is_unknown = self.has_fault("lost_reply");
        let mut world = self.world.borrow_mut();
        if let Some(other) = world.segments(self.table).iter().find(|it| it.head.first == segment.head.first) {
            let end = other.head.end;
            world.run().mark("zombie_appends");
            return Ok(Some(end));
        }
        if !is_lost {
            world.append(self.table, segment);
        }
        if is_unknown {
            world.run().mark("unknown_appends");
        }
        if is_lost || is_unknown { Err(LoadError::Interrupted) } else { Ok(None) }
    }

    fn stored_keys(&self, range: RangeId, end: Offset) -> Result<Vec<StoredKey>, LoadError> {
        self.query(end, |replica, view| replica.stored_keys(TableSection { view, range, end }))
    }

    fn stored_records(&self, hashes: &[KeyHash], end: Offset) -> Result<Vec<StoredRow>, LoadError> {
        if self.has_fault("failed_query") {
            return Err(LoadError::Waiting("no replica answers".to_owned()));
        }
        self.query(end, |replica, view| replica.stored_records(&RecordQuery { view, end, hashes: hashes.to_vec() }))
    }

    fn read_log(
        &self,
        offsets: Range<Offset>,
        take: &mut dyn FnMut(RecordPlace, TableRecord) -> Result<(), LoadError>,
    ) -> Result<Option<String>, LoadError> {
        let world = self.world.borrow();
        let segments = world.segments(self.table).iter().filter(|it| offsets.contains(&it.head.first));
        let partition = PartitionId::of_table(world.view(self.table).source);
        let mut decoder =
            RecordDecoder::without_views(Arc::clone(world.plan()), partition, PartitionPosition::start(0));
        for (place, record) in segments.flat_map(|segment| segment.records_from(segment.head.first)) {
            let raw = RawRecord::at(place, record);
            if !raw.is_erased() && decoder.erasure_matcher().remains(&raw).is_none() {
                take(place, record.clone())?;
            }
        }
        Ok(None)
    }

    fn schema(&self, _: &NeededSchema) -> Result<Arc<ParsedSchema>, LoadError> {
        unreachable!("the records are JSON")
    }

    fn topic(&self) -> Result<TopicState, LoadError> {
        Ok(self.world.borrow().topic().state())
    }

    fn earliest_offsets(&self) -> Result<TopicOffsets, LoadError> {
        let mut world = self.world.borrow_mut();
        world.run().mark("comparisons");
        Ok(world.topic().earliest.clone())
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
            if from < world.topic().earliest[&partition] {
                return Err(LoadError::RecordsLost);
            }
            let records = world.topic().records.range((partition, from)..(partition, until[&partition]));
            let records: Vec<_> = records.map(|((_, offset), record)| (*offset, record.clone())).collect();
            drop(world);
            records.iter().try_for_each(|(offset, record)| take(partition, &record.raw(*offset)))?;
        }
        Ok(())
    }

    fn files(&self) -> Result<FolderListing, LoadError> {
        Ok(FolderListing::of_plain_files(&self.world.borrow().files()))
    }

    fn read_file(
        &self,
        file: &SourceFile,
        take: &mut dyn FnMut(TableRecord) -> Result<(), LoadError>,
    ) -> Result<FileShape, LoadError> {
        let rows = self.world.borrow().file_rows(file).ok_or(LoadError::Interrupted)?;
        let record = |row: String| TableRecord { payload: Some(row.into_bytes()), ..TableRecord::default() };
        rows.into_iter().map(record).try_for_each(take).map(|()| FileShape::default())
    }
}

//! One partition whose records differ only in their leader epochs, and a consumer of it.

use std::fmt;

use featuregrid_actors::decode::RawRecord;
use featuregrid_actors::feed::{LogChange, PartitionCursor, PartitionDecoder};
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::ids::Offset;

use crate::random::RandomStream;

/// Offset and leader epoch.
pub(super) type RecordName = (Offset, i32);

pub(super) struct ReplacedLog {
    /// For each leader, the epoch of every record that it has had.
    versions: Vec<Vec<i32>>,
    /// The end that consumers see. After an election it may be too low for a moment.
    high_watermark: Offset,
}

impl Default for ReplacedLog {
    fn default() -> Self {
        Self { versions: vec![Vec::new()], high_watermark: 0 }
    }
}

impl ReplacedLog {
    fn current(&self) -> &[i32] {
        self.versions.last().map_or(&[], Vec::as_slice)
    }

    pub(super) fn end(&self) -> Offset {
        self.current().len() as Offset
    }

    pub(super) fn has(&self, (offset, epoch): RecordName) -> bool {
        self.current().get(offset as usize) == Some(&epoch)
    }

    /// Whether no record was lost.
    pub(super) fn is_whole(&self) -> bool {
        self.versions.iter().all(|version| self.current().starts_with(version))
    }

    /// Whether `earlier` is in the log of the leader that wrote this epoch.
    pub(super) fn precedes(&self, (offset, earlier): RecordName, epoch: i32) -> bool {
        self.versions[epoch as usize].get(offset as usize) == Some(&earlier)
    }

    /// Returns the number of new records.
    pub(super) fn advance(&mut self, random: &mut RandomStream) -> u64 {
        let count = random.below(4);
        self.append(count);
        if random.chance(600) {
            self.high_watermark = self.end();
        }
        count
    }

    fn append(&mut self, count: u64) {
        let epoch = self.versions.len() - 1;
        self.versions[epoch].extend((0..count).map(|_| epoch as i32));
    }

    pub(super) fn elect(&mut self, random: &mut RandomStream) {
        self.versions.push(self.current().to_vec());
        self.high_watermark = self.high_watermark.saturating_sub(random.below(10));
    }

    /// An unclean election, after which the log may grow beyond its earlier end at once.
    pub(super) fn truncate(&mut self, random: &mut RandomStream) {
        let end = self.end().saturating_sub(random.below(30));
        self.versions.push(self.current()[..end as usize].to_vec());
        self.append(random.below(60));
        self.high_watermark = self.end();
    }

    /// A new fetch of up to `most` records below `until`, as the Kafka consumer makes it.
    pub(super) fn fetch(
        &self,
        cursor: &mut PartitionCursor,
        decoder: &mut PartitionDecoder,
        (most, until): (u64, Offset),
    ) -> Result<(), LogChange> {
        let first = cursor.fetch_offset();
        if first > self.end() {
            return cursor.check_bounds(0, self.high_watermark);
        }
        let end = self.high_watermark.min(until).min(cursor.next() + most);
        for offset in first..end {
            let record =
                RawRecord { offset, leader_epoch: Some(self.current()[offset as usize]), ..RawRecord::default() };
            let Some(found) = record.fingerprint(FormatLevel::NEWEST) else { continue };
            if offset < cursor.next() {
                cursor.check_repeated(found)?;
            } else {
                cursor.advance_to(offset + 1);
                cursor.set_last(found);
                decoder.record(&record);
            }
        }
        decoder.cut();
        if end == self.high_watermark { cursor.reach_end(end) } else { Ok(()) }
    }
}

impl fmt::Display for ReplacedLog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "log: epoch {}, {} of {}", self.versions.len() - 1, self.high_watermark, self.end())
    }
}

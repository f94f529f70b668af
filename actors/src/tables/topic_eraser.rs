//! Decides which records of a topic in the embedded log an erasure replaces by their *remains*: a placeholder without
//! the erased content (`docs/internals/protocols.md`, section X, rule R6).
//!
//! A source of events and several tables may read the same records. With `row_key`, the versions of one row can belong
//! to different entities. An erased version may then have replaced one that stays, and a deletion may not name its
//! entity. So such a topic is surveyed before it is rewritten.
//!
//! For example, order 7 belongs first to Ann and then to Bob, who is erased. The row is *shared*, because Ann's version
//! stays. The placeholder of Bob's version must still name order 7 as deleted, or Ann's version would be current again.
//!
//! `record.is_erased()` means that a record is already a placeholder, and `self.is_erased(..)` that it must become one.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use featuregrid_protocol::ids::{PartitionId, SourceId, TopicId};
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::position::PartitionPosition;
use featuregrid_protocol::schema::ParsedSchema;
use featuregrid_protocol::table_log::TableRecord;
use featuregrid_protocol::time::Timestamp;

use super::topic_decoder::TopicDecoder;
use crate::decode::{ChangedRow, DeadReason, RawRecord, RecordDecoder, RecordHeaders, RecordOutcome};
use crate::schemas::NeededSchema;

pub struct TopicEraser {
    plan: Arc<Plan>,
    /// A decoder for each partition, if a source of events reads the topic.
    events: BTreeMap<PartitionId, RecordDecoder>,
    tables: Vec<TableOfTopic>,
}

/// A pass over the whole topic before its rewrite. Using two passes limits memory to the rows that have erased records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TopicSurvey {
    /// Finds the rows that have an erased record.
    ErasedRows,
    /// Finds which of these rows also have a version that stays.
    SharedRows,
}

struct TableOfTopic {
    /// The decoder that the table's loader would use, which tells whether a record precedes an erasure. With `row_key`,
    /// its `row_header` is the header in which a placeholder names its row.
    loader: TopicDecoder,
    /// A decoder for each format that the table has had, newest first. No offset of the topic tells when the format
    /// changed.
    decoders: Vec<RecordDecoder>,
    /// The index of the decoder of the current record.
    format: usize,
    /// With `row_key`, the rows that have an erased record.
    erased_rows: BTreeSet<Vec<u8>>,
    /// The rows among `erased_rows` that also have a version that is not erased.
    shared_rows: BTreeSet<Vec<u8>>,
    /// During the rewrite, the rows whose last version so far is erased.
    currently_erased_rows: BTreeSet<Vec<u8>>,
}

impl TopicEraser {
    /// `tables` are all that read the topic. `plan` must have the earlier formats of its sources.
    #[must_use]
    pub fn new(plan: &Arc<Plan>, topic: TopicId, tables: &[SourceId]) -> Self {
        let tables = tables.iter().map(|table| TableOfTopic::new(plan, *table, topic)).collect();
        Self { plan: Arc::clone(plan), events: BTreeMap::new(), tables }
    }

    /// The passes that must run before [`Self::remains`] is called, in order.
    #[must_use]
    pub fn surveys(&self) -> &'static [TopicSurvey] {
        let has_row_key = self.tables.iter().any(|table| table.loader.row_header.is_some());
        if has_row_key { &[TopicSurvey::ErasedRows, TopicSurvey::SharedRows] } else { &[] }
    }

    /// Loads the schemas of a record. Call it before passing the record to any other method.
    pub fn prepare<E>(
        &mut self,
        partition: PartitionId,
        record: &RawRecord<'_>,
        mut get: impl FnMut(&NeededSchema) -> Result<Arc<ParsedSchema>, E>,
    ) -> Result<(), E> {
        // Only a source of events reads its topic directly, rather than from a loader's segments.
        if !self.plan.sources.has_segments(partition.source()) {
            let create = || decoder(Arc::clone(&self.plan), partition).of_log();
            self.events.entry(partition).or_insert_with(create).schemas().load(record, &mut get)?;
        }
        self.tables.iter_mut().try_for_each(|table| table.prepare(record, &mut get))
    }

    /// Whether the record is from before an erasure of one of its keys.
    ///
    /// Each source that reads the topic has its own boundary for an erasure, so the sources may disagree about a record
    /// that arrived meanwhile. The record stays if any source places it after that erasure, or after a later one.
    ///
    /// For example, one source places a record before erasure 5, and another places it after erasure 5, so the record
    /// stays. If the other source only placed it after erasure 3, the record would be erased.
    pub fn is_erased(&mut self, partition: PartitionId, record: &RawRecord<'_>) -> bool {
        // Among all sources, the latest erasure that the record precedes, and the latest that it follows.
        let mut latest_preceded = None;
        let mut latest_followed = None;
        let mut note = |index, precedes: bool, decoder: &RecordDecoder| match precedes {
            true => latest_preceded = latest_preceded.max(Some(index)),
            // A source that the definitions in force lack cannot save the record.
            false if decoder.source_plan().past.is_pending => {}
            false => latest_followed = latest_followed.max(Some(index)),
        };

        if let Some(decoder) = self.events.get_mut(&partition)
            && let Some(erasure) = decoder.erasure_matcher().erasure_of(record)
        {
            // The matcher returns remains exactly if the record precedes the erasure.
            note(erasure.index, decoder.erasure_matcher().remains(record).is_some(), decoder);
        }
        for TableOfTopic { loader, decoders, format, .. } in &mut self.tables {
            let decoder = &mut decoders[*format];
            if let Some(erasure) =
                decoder.erasure_matcher().erasure_of(&record.with_content(&record.without_loader_headers()))
            {
                note(erasure.index, loader.precedes(&erasure, partition.number(), record), decoder);
            }
        }

        // `None` is less than any index, so a record that precedes no erasure stays.
        latest_preceded > latest_followed && !record.is_erased()
    }

    pub fn survey(&mut self, survey: TopicSurvey, partition: PartitionId, record: &RawRecord<'_>) {
        let is_erased = record.is_erased() || self.is_erased(partition, record);
        let is_relevant = match survey {
            TopicSurvey::ErasedRows => is_erased,
            TopicSurvey::SharedRows => !is_erased,
        };
        if !is_relevant {
            return;
        }

        for table in &mut self.tables {
            let Some(row) = table.changed_row(record) else { continue };
            if is_erased {
                table.erased_rows.insert(row.key);
            } else if !row.is_deleted && table.erased_rows.contains(&row.key) {
                table.shared_rows.insert(row.key);
            }
        }
    }

    /// The placeholder or the blanked copy that replaces a record, or `None` if the record stays as it is. The records
    /// of a partition must be passed in order.
    pub fn remains(&mut self, partition: PartitionId, record: &RawRecord<'_>) -> Option<TableRecord> {
        let is_erased = record.is_erased()
            || self.is_erased(partition, record)
            || self.deletes_erased_row(partition, record)
            || self.tables.iter_mut().any(|table| table.continues_erased_row(partition, record));
        for table in &mut self.tables {
            table.note_version(record, is_erased);
        }
        if !is_erased {
            return self.blanked(partition, record);
        }

        let mut remains = TableRecord::default();
        // The remains of an event retain its times. An existing placeholder retains its header.
        if !record.is_erased()
            && let Some(decoder) = self.events.get_mut(&partition)
        {
            remains = decoder.erasure_matcher().remains_of_any(record);
        } else {
            remains.add_header(RecordHeaders::ERASED, record.headers.last(RecordHeaders::ERASED).unwrap_or_default());
        }

        // The placeholder names a shared row, so that a loader deletes the row instead of reviving an earlier version.
        for table in &mut self.tables {
            if let Some(row) = table.changed_row(record)
                && table.shared_rows.contains(&row.key)
                && let Some(name) = &table.loader.row_header
            {
                remains.add_header(name.clone(), row.key);
            }
        }
        Some(remains)
    }

    /// Whether any source of the topic finds an erased key in the record's before image.
    pub fn has_erased_image(&mut self, partition: PartitionId, record: &RawRecord<'_>) -> bool {
        self.decoders(partition).any(|decoder| decoder.erasure_matcher().has_erased_image(record))
    }

    fn decoders(&mut self, partition: PartitionId) -> impl Iterator<Item = &mut RecordDecoder> {
        let of_tables = self.tables.iter_mut().map(|table| &mut table.decoders[table.format]);
        self.events.get_mut(&partition).into_iter().chain(of_tables)
    }

    /// The record without the before image of an erased key, unless a source of the topic reads that image.
    fn blanked(&mut self, partition: PartitionId, record: &RawRecord<'_>) -> Option<TableRecord> {
        let as_event = self.events.get_mut(&partition).and_then(|decoder| decoder.erasure_matcher().blanked(record));
        let blanked = as_event.or_else(|| self.tables.iter_mut().find_map(|table| table.blanked(partition, record)))?;

        let sources = Vec::from_iter(self.decoders(partition).map(|decoder| decoder.source_plan()));
        let images = Vec::from_iter(sources.iter().flat_map(|source| source.before_images()));
        let mut fields = sources.iter().filter(|source| !source.past.is_pending).flat_map(|source| source.slots());
        let is_read = fields.any(|field| images.iter().any(|image| field.reads(image)));
        (!is_read).then_some(blanked)
    }

    /// Whether the record's only effect is to delete a row whose versions are all erased.
    fn deletes_erased_row(&mut self, partition: PartitionId, record: &RawRecord<'_>) -> bool {
        let Some(last_erasure) = self.plan.erasures.all().last() else { return false };
        let is_event = record.payload.is_some() && self.events.contains_key(&partition);
        let is_needless = |table: &mut TableOfTopic| {
            table.loader.precedes(last_erasure, partition.number(), record)
                && table.changed_row(record).is_some_and(|ChangedRow { key, is_deleted, .. }| {
                    is_deleted && table.erased_rows.contains(&key) && !table.shared_rows.contains(&key)
                })
        };
        !is_event && !self.tables.is_empty() && self.tables.iter_mut().all(is_needless)
    }
}

impl TableOfTopic {
    fn new(plan: &Arc<Plan>, table: SourceId, topic: TopicId) -> Self {
        let at = usize::from(table.0);
        let earlier = plan.sources[at].past.earlier_formats.iter().rev().map(|earlier| &earlier.format);
        // A decoder takes its format from a plan, so each gets a copy of the plan with only that format.
        let decoders = std::iter::once(&plan.sources[at].format).chain(earlier).map(|format| {
            let mut plan = Plan::clone(plan);
            plan.sources[at].format = format.clone();
            plan.sources[at].past.earlier_formats.clear();
            decoder(Arc::new(plan), PartitionId::of_table(table)).without_erasures()
        });
        Self {
            loader: TopicDecoder::new(plan, table, topic, Timestamp::MAX),
            decoders: decoders.collect(),
            format: 0,
            erased_rows: BTreeSet::new(),
            shared_rows: BTreeSet::new(),
            currently_erased_rows: BTreeSet::new(),
        }
    }

    /// Selects the newest format in which the record is valid.
    fn prepare<E>(
        &mut self,
        record: &RawRecord<'_>,
        mut get: impl FnMut(&NeededSchema) -> Result<Arc<ParsedSchema>, E>,
    ) -> Result<(), E> {
        let oldest = self.decoders.len() - 1;
        for (format, decoder) in self.decoders.iter_mut().enumerate() {
            self.format = format;
            // One decoder sees all partitions, and some records repeatedly. So each record gets the offset that the
            // decoder expects next.
            let next = RawRecord { offset: decoder.position().next, ..*record };
            decoder.schemas().load(&next, &mut get)?;
            if format == oldest || classify(decoder, record) != Some(RecordOutcome::Dead(DeadReason::Undecodable)) {
                break;
            }
        }
        Ok(())
    }

    fn blanked(&mut self, partition: PartitionId, record: &RawRecord<'_>) -> Option<TableRecord> {
        let mut matcher = self.decoders[self.format].erasure_matcher();
        matcher.blanking_erasure(record).filter(|erasure| self.loader.precedes(erasure, partition.number(), record))?;
        Some(TableRecord { payload: Some(matcher.blanked_payload(record)?), ..record.content() })
    }

    /// Whether the record updates an erased version, and lacks the column that tells whose row it is.
    fn continues_erased_row(&mut self, partition: PartitionId, record: &RawRecord<'_>) -> bool {
        let erasure = self.decoders[self.format].erasure_of_unavailable_key(record);
        erasure.is_some_and(|erasure| self.loader.precedes(erasure, partition.number(), record))
            && self.changed_row(record).is_some_and(|row| self.currently_erased_rows.contains(&row.key))
    }

    fn note_version(&mut self, record: &RawRecord<'_>, is_erased: bool) {
        if !is_erased && self.currently_erased_rows.is_empty() {
            return;
        }
        let Some(row) = self.changed_row(record) else { return };
        if is_erased {
            self.currently_erased_rows.insert(row.key);
        } else {
            self.currently_erased_rows.remove(&row.key);
        }
    }

    /// The row that a record changes, or `None` if the table has no `row_key`.
    fn changed_row(&mut self, record: &RawRecord<'_>) -> Option<ChangedRow> {
        let header = self.loader.row_header.as_ref()?;
        if record.is_erased() {
            let key = record.headers.last(header)?.to_vec();
            return Some(ChangedRow { key, is_deleted: true, since: record.log_timestamp, is_linked: false });
        }
        let decoder = &mut self.decoders[self.format];
        classify(decoder, record);
        decoder.changed_row().cloned()
    }
}

fn decoder(plan: Arc<Plan>, partition: PartitionId) -> RecordDecoder {
    RecordDecoder::without_views(plan, partition, PartitionPosition::start(0))
}

/// Decodes a record as the loader would, and returns its outcome.
fn classify(decoder: &mut RecordDecoder, record: &RawRecord<'_>) -> Option<RecordOutcome> {
    let content = record.unwrap_tombstone(decoder.source_plan()).without_loader_headers();
    decoder.record(&RawRecord { offset: decoder.position().next, ..record.with_content(&content) })
}

#[cfg(test)]
mod tests;

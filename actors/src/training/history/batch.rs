//! Adds a batch of records to a training history. Another thread has already decoded most of them into *drafts*, so
//! only the checks that depend on earlier records remain.

use std::ops::Range;

use featuregrid_protocol::ids::Offset;
use featuregrid_protocol::row::{EventId, Row, RowHead, RowIter, RowPlace};

use super::TrainingHistory;
use crate::decode::ParsedRecord;
use crate::training::drafts::{DraftBatch, DraftRecord};

/// The records of a batch that were taken from their drafts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AcceptedDrafts {
    /// The records that have a row in at least one view.
    pub routed: u64,
    /// The records without any row.
    pub unmatched: u64,
}

impl TrainingHistory {
    /// Adds the `items` records of a batch in order, with the same result as adding each of them alone.
    ///
    /// `decode` must add the records with the given indexes through [`Self::record`] or [`Self::event`]. These are the
    /// ones with something to report: those without a draft, late ones, and those that cause an error.
    ///
    /// For example, of 5 records, those with the indexes 0, 2 and 4 have drafts, and record 2 turns out to be late. The
    /// steps are then: accept 0, decode `1..2`, reject the draft of 2, decode `2..4`, accept 4.
    ///
    /// # Errors
    /// The error of `decode`. The caller must call [`Self::spill_if_full`] afterwards.
    pub fn add_batch<E>(
        &mut self,
        batch: &DraftBatch,
        items: usize,
        mut decode: impl FnMut(&mut Self, Range<usize>) -> Result<(), E>,
    ) -> Result<AcceptedDrafts, E> {
        for (source, tally) in &batch.rounding {
            self.rounding.entry(*source).or_default().add(tally);
        }

        let mut accepted = AcceptedDrafts::default();
        let mut rows = batch.rows.iter();
        // The index of the row that `rows` yields next. Each draft owns a range of the batch's rows.
        let mut next_row = 0;
        // The first record of the batch that has not been added yet.
        let mut next_item = 0;
        for record in &batch.records {
            // Decode the records before this draft, including a previous draft that was not usable.
            if next_item < record.origin.item {
                decode(self, next_item..record.origin.item)?;
            }
            next_item = record.origin.item;
            // Skip the rows of drafts that were not usable.
            rows.by_ref().take(record.rows.start - next_row).for_each(drop);
            next_row = record.rows.start;

            let is_accepted = self.accept(batch, record, &mut rows);
            if is_accepted {
                next_item += 1;
                next_row = record.rows.end;
                if record.rows.is_empty() {
                    accepted.unmatched += 1;
                } else {
                    accepted.routed += 1;
                }
            }
        }

        if next_item < items {
            decode(self, next_item..items)?;
        }
        Ok(accepted)
    }

    /// Adds a record from its draft, and returns whether the draft was usable. Only then are its rows consumed from
    /// `rows`.
    #[inline]
    fn accept(&mut self, batch: &DraftBatch, record: &DraftRecord, rows: &mut RowIter<'_>) -> bool {
        let DraftRecord { origin, log_timestamp, admit, times, .. } = *record;
        let id = origin.partition;
        let Some(partition) = self.partitions.get_mut(&id) else { return false };
        // Flush the rows that the decoder still buffers first, because duplicates are found in order of offset.
        if partition.decoder.rows() > 0 || partition.decoder.is_full() {
            self.flush(id);
            // `flush` needs all of `self`, so start over to borrow the partition again.
            return self.accept(batch, record, rows);
        }

        let decoder = &partition.decoder;
        let offset = if origin.has_offset { record.offset } else { decoder.position().next };
        let Ok(applied_at) = partition.check(offset, origin.applied_at, self.needs_applied_at) else { return false };

        // The decoder tracks which declared fields are *unseen*: absent from all records so far. A draft does not list
        // its fields, and so cannot update this set. The draft is therefore usable only if the whole batch lacks these
        // fields too.
        let stays_unseen = |slot| batch.unseen.get(&id).is_some_and(|unseen| unseen.contains(slot));
        if !decoder.unseen_slots().iter().all(stays_unseen) {
            return false;
        }

        // `accept_draft` needs no fields. The call returns the maximum event time before the record, or `None` if it is
        // late.
        let metadata = ParsedRecord { offset, log_timestamp, admit, event_time: None, fields: &[] };
        let heads = &batch.rows.heads()[record.rows.clone()];
        let Some(max_before) = partition.decoder.accept_draft(&metadata, times, heads) else { return false };
        // Track when the record became visible, and its event times for the detection of duplicates.
        partition.note(offset, origin.applied_at, self.known);
        partition.note_times(offset, times, self.retention.order);

        // Fill in what the drafting thread could not know: the final offset and that maximum.
        for row in rows.take(heads.len()) {
            let head = RowHead { place: moved(row.head.place, offset), ..*row.head };
            let event_id = row.id.map(|event_id| EventId { max_before, ..*event_id });
            let row = Row { head: &head, id: event_id.as_ref(), ..row };
            let visible_from = partition.visible_from(offset, head.ts, applied_at);
            // Store the row if its entity may be queried.
            let is_repeated_replay = false;
            self.retention.add(id, partition.decoder.source_plan(), &row, visible_from, is_repeated_replay);
        }
        true
    }
}

/// The same row of a record at another offset.
#[inline]
fn moved(place: RowPlace, offset: Offset) -> RowPlace {
    place.row().map_or(RowPlace::of(offset), |row| RowPlace::of_row(offset, row as usize))
}

#[cfg(test)]
mod tests;

//! Before a comparison, carries values from each version of a row to the next, within the records of the topic
//! (`docs/internals/protocols.md`, section T, rule R15).
//!
//! The table's own rows are not used, because a record that the loader has missed may have changed their values.

use std::collections::BTreeMap;

use super::ports::{LoadError, LoaderPorts, RecordSort};
use super::spool::{CarriedValues, ErasureLink, KeyVisitor, RowEffect, SpooledRecord, sort_by_key};
use super::topic_decoder::deleted_row;
use super::trial::VersionDecoder;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum TopicPartitions {
    One,
    /// Several partitions, which still have all their records.
    Whole,
    /// Compaction and retention work within a partition. So between two versions in different partitions, there may
    /// have been a third.
    WithGaps,
}

/// Completes the records of `rows`. Both `rows` and the result are sorted by key.
pub(super) fn carry_forward<P: LoaderPorts>(
    ports: &P,
    decoder: &mut VersionDecoder,
    mut rows: P::Sort,
    partitions: TopicPartitions,
) -> Result<P::Sort, LoadError> {
    if partitions != TopicPartitions::One {
        let mut by_time = VersionsByTime(ports.sort()?);
        by_time.visit(rows)?;
        rows = sort_by_key(by_time.0, ports.sort()?)?;
    }

    let mut carrier = ValueCarrier { ports, decoder, partitions, completed: ports.sort()? };
    carrier.visit(rows)?;
    Ok(carrier.completed)
}

/// Sorts records by time, except that the versions of a row keep their order within each partition.
struct VersionsByTime<S>(S);

impl<S: RecordSort> KeyVisitor for VersionsByTime<S> {
    /// The greatest sort key so far in each partition.
    type State = BTreeMap<u32, u64>;

    fn record(&mut self, clocks: &mut Self::State, row: SpooledRecord) -> Result<(), LoadError> {
        let clock = clocks.entry(row.origin).or_default();
        *clock = row.time_order().max(*clock);
        self.0.push(*clock, &row.to_bytes())
    }

    fn end(&mut self, _: &[u8], _: Self::State) -> Result<(), LoadError> {
        Ok(())
    }
}

struct ValueCarrier<'a, P: LoaderPorts> {
    ports: &'a P,
    decoder: &'a mut VersionDecoder,
    partitions: TopicPartitions,
    completed: P::Sort,
}

impl<P: LoaderPorts> KeyVisitor for ValueCarrier<'_, P> {
    /// The current version of the row, or the deletion that replaces it if it is erased.
    type State = Option<SpooledRecord>;

    fn record(&mut self, current: &mut Self::State, mut row: SpooledRecord) -> Result<(), LoadError> {
        let is_adjacent =
            |old: &&SpooledRecord| old.origin == row.origin || self.partitions != TopicPartitions::WithGaps;
        let is_erased = current.as_ref().is_some_and(|old| old.erasure == ErasureLink::Erased);
        let previous = current.as_ref().filter(is_adjacent).filter(|_| !is_erased);
        let is_followed = row.origin == SpooledRecord::FOLLOWED_NEXT;
        if is_erased && row.erasure == ErasureLink::KeyUnavailable && !is_followed {
            let SpooledRecord { key, origin, time, was_read, .. } = row;
            row = SpooledRecord { origin, time, was_read, ..deleted_row(key) };
        }

        match (row.carried, previous) {
            (CarriedValues::NotNeeded | CarriedValues::Complete, _) => {}
            // Following this record will take values from the table, so its previous version must be compared.
            (CarriedValues::Lacking, Some(_)) if is_followed => return Ok(()),
            // Only the table can have the values. Any usable effect makes the comparison leave the row as it is.
            (CarriedValues::Lacking, None) if is_followed => row.effect = RowEffect::Put { checksum: 0, values: 0 },
            (CarriedValues::Lacking, _) => row = self.complete(row, previous)?,
        }

        self.completed.push(row.key_order(), &row.to_bytes())?;
        match row.effect {
            _ if is_followed => {}
            RowEffect::Delete if row.erasure == ErasureLink::Erased => *current = Some(row),
            // A rejected record may have changed any value.
            RowEffect::Nothing | RowEffect::Delete => *current = None,
            RowEffect::Put { .. } | RowEffect::Void => *current = Some(row),
        }
        Ok(())
    }

    fn end(&mut self, _: &[u8], _: Self::State) -> Result<(), LoadError> {
        Ok(())
    }
}

impl<P: LoaderPorts> ValueCarrier<'_, P> {
    fn complete(&mut self, row: SpooledRecord, previous: Option<&SpooledRecord>) -> Result<SpooledRecord, LoadError> {
        let values = previous.map(|old| self.decoder.values_of(self.ports, &old.record)).transpose()?.flatten();
        let SpooledRecord { record, effect, carried, .. } =
            self.decoder.carry(self.ports, row.record, values.as_ref())?;
        Ok(SpooledRecord { record, effect, carried, ..row })
    }
}

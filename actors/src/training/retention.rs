//! Decides which decoded rows are retained: those that can affect a query, without duplicates.

use featuregrid_protocol::ids::{PartitionId, ViewId};
use featuregrid_protocol::plan::SourcePlan;
use featuregrid_protocol::row::{Row, RowHead};
use featuregrid_protocol::time::Timestamp;

use super::history::EventOrder;
use super::queries::{QueryMatch, TrainingQueries};
use super::rows::{RetainedRow, RetainedRows};
use super::unsorted::{EarliestIds, IdOccurrence};
use crate::dedup::KnownIds;

#[derive(Debug)]
pub(super) struct RetainedView {
    id: ViewId,
    pub(super) events: ViewEvents,
}

/// What the rows of a view tell about why its entities were not found.
#[derive(Clone, Debug, Default)]
pub struct ViewEvents {
    /// The key of the first row.
    pub sample_key: Option<Vec<u8>>,
    /// Whether a queried key had a row.
    pub has_match: bool,
    /// The oldest and the newest event time.
    pub times: Option<(Timestamp, Timestamp)>,
}

#[derive(Debug)]
pub(super) struct RowRetention {
    pub(super) order: EventOrder,
    pub(super) known: KnownIds,
    earliest: EarliestIds,
    /// Remainder and divisor of the key hashes whose duplicates are counted even if they are not queried.
    pub(super) counted_keys: Option<(u64, u64)>,
    pub(super) views: Vec<RetainedView>,
    pub(super) rows: RetainedRows,
    /// Rows of queried entities, retained or not.
    pub(super) matched: usize,
    pub(super) duplicates: u64,
}

impl RowRetention {
    pub(super) fn new(queries: &TrainingQueries) -> Self {
        let views = queries.plan.views.iter().map(|it| RetainedView { id: it.id, events: ViewEvents::default() });
        Self {
            order: EventOrder::Arrival,
            known: KnownIds::default(),
            earliest: EarliestIds::default(),
            counted_keys: None,
            views: views.collect(),
            rows: RetainedRows::new(queries.entities.len()),
            matched: 0,
            duplicates: 0,
        }
    }

    /// Adds the next row of a partition. `is_repeated` marks a replayed record whose original was read too.
    #[inline]
    pub(super) fn add(
        &mut self,
        (partition, source): (PartitionId, &SourcePlan),
        row: &Row<'_>,
        found: Option<QueryMatch>,
        is_repeated: bool,
    ) {
        let view = &mut self.views[usize::from(row.head.view)];
        view.events.sample_key.get_or_insert_with(|| row.key.to_vec());
        let (oldest, newest) = view.events.times.get_or_insert((row.head.ts, row.head.ts));
        *oldest = row.head.ts.min(*oldest);
        *newest = row.head.ts.max(*newest);
        if found.is_none() && self.counted_keys.is_none_or(|(part, parts)| row.head.hash.0 % parts != part) {
            return;
        }
        let occurrence = match self.order {
            _ if is_repeated => IdOccurrence::Duplicate,
            _ if row.id.is_none() => IdOccurrence::First,
            EventOrder::Arrival if self.known.admit(partition, view.id, row, source.id_rules(partition)) => {
                IdOccurrence::First
            }
            EventOrder::Arrival => IdOccurrence::Duplicate,
            EventOrder::Time if source.is_replaced(partition, row.head.ts) => IdOccurrence::Duplicate,
            EventOrder::Time => {
                let retained = found.filter(|found| found.is_needed);
                self.earliest.insert(partition, row, retained.map(|found| self.rows.next_index(found.entity)))
            }
        };
        let occurrence = if source.is_replaced(partition, row.head.ts) { IdOccurrence::Duplicate } else { occurrence };
        self.duplicates += u64::from(occurrence != IdOccurrence::First);
        let Some(QueryMatch { entity, is_needed }) = found else { return };
        match occurrence {
            IdOccurrence::First => self.matched += 1,
            IdOccurrence::Duplicate => return,
            IdOccurrence::Replaces(index) => index.into_iter().for_each(|index| self.rows.discard(entity, index)),
        }
        view.events.has_match = true;
        if !is_needed {
            return;
        }
        let RowHead { ts, place, present, bad, .. } = *row.head;
        self.rows.push(RetainedRow::new(partition, entity, ts, place, (present, bad)), row.numbers, row.texts);
    }

    pub(super) fn bytes(&self) -> usize {
        self.rows.bytes() + self.known.bytes() + self.earliest.bytes()
    }
}

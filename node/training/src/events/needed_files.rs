//! Selects the history files of a partition that can affect a training set.
//!
//! History files are stored by day. To avoid listing all days, the search starts with those that the queries probably
//! need, and then extends the selection to newer and older files as required.
//!
//! A file's name has its first offset. The file's footer has the partition's offset and maximum event time (`max`) at
//! the start (`from`) and at the end (`to`) of the file.

use std::collections::VecDeque;

use featuregrid_actors::training::VisibleEnd;
use featuregrid_archive::catalog::{FileCursor, PartitionHistory};
use featuregrid_archive::{ListedHistoryFile, PastError};
use featuregrid_object_store::object::ObjectStore;
use featuregrid_protocol::history::UtcDay;
use featuregrid_protocol::ids::Offset;
use featuregrid_protocol::plan::SourcePlan;
use featuregrid_protocol::time::Timestamp;

/// The records of one partition that must be read.
#[derive(Clone, Copy)]
pub(super) struct NeededRecords {
    /// The earliest event time that is needed.
    pub(super) from: Timestamp,
    /// Records from this offset on are needed whatever their time is.
    pub(super) from_offset: Option<Offset>,
    /// The end of the records that the queries can see, or `None` if they see all.
    pub(super) end: Option<VisibleEnd>,
}

pub(super) struct NeededFiles {
    /// The file directly before `files`, or `None` if there is no older file.
    pub(super) previous: Option<ListedHistoryFile>,
    /// The files to read, oldest first.
    pub(super) files: VecDeque<ListedHistoryFile>,
    /// False if later files exist that no query can see.
    pub(super) reaches_end: bool,
}

impl NeededFiles {
    /// Selects the files with the `needed` records. An event's time exceeds its log time by at most `max_skew`, so the
    /// days before `needed.from - max_skew` have no needed event.
    pub(super) async fn find(
        history: &PartitionHistory,
        source: &SourcePlan,
        needed: NeededRecords,
    ) -> Result<Self, PastError> {
        let store = &*history.store;
        let (mut older, mut newer) = history.split_at(UtcDay::of(needed.from - source.max_skew)).await?;
        // `expected` only estimates the log time of the end. `extend_to` finds the real end.
        let last_day = UtcDay::of(needed.end.map_or(Timestamp::MAX, |end| end.expected));
        let files = newer.take_through(last_day).await?.into();
        let mut found = Self { files, previous: older.next().await?, reaches_end: true };

        if let Some(end) = needed.end {
            found.extend_to(store, &mut newer, end).await?;
        }
        if source.event_id.is_some() {
            found.extend_for_event_ids(store, &mut older, source).await?;
        }
        if let Some(offset) = needed.from_offset {
            while found.previous.is_some() && !found.reaches_back_to(offset) {
                found.add_older(&mut older, 1).await?;
            }
        }
        Ok(found)
    }

    fn reaches_back_to(&self, offset: Offset) -> bool {
        self.files.front().is_some_and(|first| first.name.from <= offset)
    }

    /// Adds later files until a footer shows that no query can see the rest. Each footer costs a request, so the last
    /// file's footer is checked only after 0, 1, 3, 7, ... added files.
    async fn extend_to(
        &mut self,
        store: &dyn ObjectStore,
        newer: &mut FileCursor<'_>,
        end: VisibleEnd,
    ) -> Result<(), PastError> {
        let mut added: usize = 0;
        while let Some(next) = newer.next().await? {
            if (added + 1).is_power_of_two()
                && let Some(last) = self.files.back()
                && end.is_reached_at(&last.footer(store).await?.to)
            {
                self.reaches_end = false;
                break;
            }
            self.files.push_back(next);
            added += 1;
        }
        Ok(())
    }

    /// Adds the older files whose event ids can make a needed event a duplicate.
    ///
    /// For example, the selection starts at a maximum event time of 12:00, and ids are retained for an hour. Files are
    /// then added, in doubling numbers, until the first one starts at a maximum before 11:00.
    async fn extend_for_event_ids(
        &mut self,
        store: &dyn ObjectStore,
        older: &mut FileCursor<'_>,
        source: &SourcePlan,
    ) -> Result<(), PastError> {
        if self.previous.is_none() {
            return Ok(());
        }
        let Some(first) = self.files.front() else { return Ok(()) };
        let ids_expired_before = first.footer(store).await?.from.max - source.id_retention();

        let mut step = 1;
        loop {
            self.add_older(older, step).await?;
            if self.previous.is_none() || self.files[0].footer(store).await?.from.max < ids_expired_before {
                return Ok(());
            }
            step *= 2;
        }
    }

    async fn add_older(&mut self, older: &mut FileCursor<'_>, count: usize) -> Result<(), PastError> {
        for _ in 0..count {
            let Some(previous) = self.previous.take() else { break };
            self.files.push_front(previous);
            self.previous = older.next().await?;
        }
        Ok(())
    }
}

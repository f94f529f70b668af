//! Walks through the files of a partition in either direction, and lists days as it reaches them.
//!
//! History files are stored in one folder per day, and `name.from` is a file's first offset. A `RunDay` stands for the
//! partition's files in one such folder, which are known only after the folder has been *listed* in the object store.
//!
//! Each day belongs to a *run*: the files of one source within an interval of offsets. Most partitions have one run. A
//! source that is derived from another has a second run, with the other source's files from before its own start.

use std::collections::VecDeque;

use featuregrid_base::error::StoreTimeoutError;
use featuregrid_object_store::object::ObjectStore;
use featuregrid_protocol::history::{HistoryFileMetadata, UtcDay};
use featuregrid_protocol::ids::Offset;
use futures_util::future::join_all;

use super::days::RunDay;
use super::{LISTINGS_MAX, REQUESTS_MAX};
use crate::{ListedHistoryFile, PastError};

#[derive(Clone, Copy)]
pub(super) enum WalkOrder {
    OldestFirst,
    NewestFirst,
}

pub struct FileCursor<'a> {
    order: WalkOrder,
    /// The remaining files of the current day. Like `days`, they are sorted by `order`.
    files: VecDeque<ListedHistoryFile>,
    days: VecDeque<RunDay<'a>>,
    passed_days: usize,
}

/// How many days a search lists at a time. A long search speeds up, and lists at most a quarter more than it needs.
fn listing_width(passed_days: usize) -> usize {
    (passed_days / 4).clamp(1, LISTINGS_MAX)
}

impl<'a> FileCursor<'a> {
    /// `days` are oldest first.
    pub(super) fn new(mut days: Vec<RunDay<'a>>, order: WalkOrder) -> Self {
        if let WalkOrder::NewestFirst = order {
            days.reverse();
        }
        Self { order, files: VecDeque::new(), days: days.into(), passed_days: 0 }
    }

    /// Walks forward from the last file that begins at or before `offset`, or else from the oldest file. The search
    /// goes backward, so all days from there on are listed.
    pub(super) async fn at_offset(mut days: Vec<RunDay<'a>>, offset: Offset) -> Result<Self, StoreTimeoutError> {
        // Go back to the newest day whose first file begins at or before `offset`.
        let mut start_day = days.len();
        while start_day > 0 {
            if !days[start_day - 1].is_listed() {
                let passed_days = days.len() - start_day;
                let batch_start = start_day.saturating_sub(listing_width(passed_days));
                RunDay::list_all(days[batch_start..start_day].to_vec()).await?;
            }
            start_day -= 1;
            if days[start_day].files().next().is_some_and(|file| file.name.from <= offset) {
                break;
            }
        }

        let mut cursor = Self::new(days.split_off(start_day), WalkOrder::OldestFirst);
        cursor.enter_next_day();
        // Of the files that begin at or before `offset`, only the last can contain it.
        let begun = cursor.files.partition_point(|file| file.name.from <= offset);
        cursor.files.drain(..begun.saturating_sub(1));
        Ok(cursor)
    }

    pub async fn next(&mut self) -> Result<Option<ListedHistoryFile>, StoreTimeoutError> {
        loop {
            let file = self.next_listed();
            if file.is_some() || self.days.is_empty() {
                return Ok(file);
            }
            let batch = self.days.iter().copied().take(listing_width(self.passed_days)).collect();
            RunDay::list_all(batch).await?;
        }
    }

    /// Returns the remaining files up to the end of the day `last`. The cursor must be walking forward.
    pub async fn take_through(&mut self, last: UtcDay) -> Result<Vec<ListedHistoryFile>, StoreTimeoutError> {
        while let Some(next) = self.days.front().copied().filter(|next| next.day <= last) {
            if !next.is_listed() {
                let batch =
                    self.days.iter().copied().take_while(|later| later.day <= last).take(LISTINGS_MAX).collect();
                RunDay::list_all(batch).await?;
            }
            self.enter_next_day();
        }
        Ok(std::mem::take(&mut self.files).into())
    }

    /// Returns the next file, unless that would require listing another day.
    pub(super) fn next_listed(&mut self) -> Option<ListedHistoryFile> {
        while self.files.is_empty() && self.days.front()?.is_listed() {
            self.enter_next_day();
        }
        self.files.pop_front()
    }

    /// Queues the files of the next day, which must be listed, and skips the days that cannot have further files.
    fn enter_next_day(&mut self) {
        let Some(day) = self.days.pop_front() else { return };
        self.passed_days += 1;
        match self.order {
            WalkOrder::OldestFirst => self.files.extend(day.files()),
            WalkOrder::NewestFirst => self.files.extend(day.files().rev()),
        }
        // A run may end at an offset. If this day already has a file beyond that end, all files of the run's later days
        // are beyond it too.
        while self.days.front().is_some_and(|next| day.rules_out(*next)) {
            self.days.pop_front();
        }
    }
}

/// A file with its footer, or with the reason why that cannot be read.
type FileFooter = (ListedHistoryFile, Result<HistoryFileMetadata, PastError>);

/// Walks backward through the files that begin before an offset, and prefetches the footers of days that are listed.
/// In place of a merged file it returns the originals, so that a search stops where it did before they were merged.
pub struct FooterCursor<'a> {
    store: &'a dyn ObjectStore,
    files: FileCursor<'a>,
    end: Offset,
    fetched: VecDeque<FileFooter>,
}

impl<'a> FooterCursor<'a> {
    pub(super) fn new(store: &'a dyn ObjectStore, files: FileCursor<'a>, end: Offset) -> Self {
        Self { store, files, end, fetched: VecDeque::new() }
    }

    pub async fn next(&mut self) -> Result<Option<FileFooter>, StoreTimeoutError> {
        while self.fetched.is_empty() {
            let Some(first) = self.files.next().await? else { break };
            let mut batch = vec![first];
            batch.extend(std::iter::from_fn(|| self.files.next_listed()).take(REQUESTS_MAX - 1));
            batch.retain(|file| file.name.from < self.end);

            let footers = join_all(batch.iter().map(|file| file.originals(self.store))).await;
            for (file, originals) in batch.into_iter().zip(footers) {
                match originals {
                    Ok(originals) => {
                        let before_end = originals.into_iter().rev().filter(|(file, _)| file.name.from < self.end);
                        self.fetched.extend(before_end.map(|(file, footer)| (file, Ok(footer))));
                    }
                    Err(error) => self.fetched.push_back((file, Err(error))),
                }
            }
        }
        Ok(self.fetched.pop_front())
    }
}

//! Reads the history files that cover an offset range of a partition, and reports each gap between them.
//!
//! A file covers the offsets `footer.from.next..footer.to.next`.

use std::ops::Range;

use featuregrid_files::stored::DamagedObject;
use featuregrid_protocol::history::HistoryLink;
use featuregrid_protocol::ids::Offset;
use tokio::runtime::Handle;

use super::{HistoryFiles, take_batch};
use crate::catalog::PartitionHistory;
use crate::{CheckedHistoryFile, PastError};

#[derive(Clone, Copy, Debug)]
pub enum ScanLength {
    /// All requested offsets.
    Whole,
    /// The offsets that one batch of requests covers, for a caller that alternates between partitions.
    OneBatch,
}

pub enum HistoryPiece {
    /// The first and the last file may reach beyond the requested offsets.
    File(Box<CheckedHistoryFile>),
    /// No readable file contains the offsets from this one up to the next piece.
    Gap(Offset, DamagedObject),
}

impl HistoryPiece {
    /// Returns the file, or an error for a gap.
    pub fn require_file(self) -> Result<CheckedHistoryFile, DamagedObject> {
        match self {
            Self::File(file) => Ok(*file),
            Self::Gap(_, damaged) => Err(damaged),
        }
    }
}

/// A blocking iterator. Every requested offset belongs to a file or to a gap, and only an outage is an error.
pub struct HistoryScan<'a> {
    history: &'a PartitionHistory,
    files: HistoryFiles<'a>,
    unread: Range<Offset>,
    /// The end of the last readable file, from which the name of a lost successor is derived.
    previous_end: Option<HistoryLink>,
    /// The file that follows the gap which was returned last.
    after_gap: Option<CheckedHistoryFile>,
}

impl<'a> HistoryScan<'a> {
    pub fn new(
        history: &'a PartitionHistory,
        runtime: &Handle,
        mut offsets: Range<Offset>,
        length: ScanLength,
    ) -> Result<Self, PastError> {
        let mut files = runtime.block_on(history.files(offsets.clone()))?;
        if let ScanLength::OneBatch = length {
            let batch = take_batch(&mut files);
            offsets.end = files.next().map_or(offsets.end, |later| later.name.from);
            files = Box::new(batch.into_iter());
        }
        let files = HistoryFiles::new(&history.store, runtime, files);
        Ok(Self { history, files, unread: offsets, previous_end: None, after_gap: None })
    }

    /// Returns the file that has the first unread offset, or else the gap up to the next readable file. For example,
    /// with the files 0..10 and 20..30, the second call reads the file 20..30, saves it in `after_gap`, and returns the
    /// gap at 10.
    fn next_piece(&mut self) -> Result<HistoryPiece, PastError> {
        let store = &*self.history.store;
        let first = self.unread.start;

        // Find the next readable file that reaches beyond `first`.
        let mut first_damage = None;
        let mut file = self.after_gap.take();
        while file.is_none() {
            let Some(fetched) = self.files.next() else { break };
            match fetched {
                // Skip a file without unread offsets, such as the empty file of a partition that was quiet at midnight.
                Ok(passed) if passed.footer.to.next <= first => self.previous_end = Some(passed.footer.to),
                Ok(next) => file = Some(next),
                Err(PastError::Damaged(damaged)) => first_damage = first_damage.or(Some(damaged)),
                Err(error) => return Err(error),
            }
        }

        let gap_end = match file {
            Some(file) if file.footer.from.next <= first => {
                self.previous_end = Some(file.footer.to);
                self.unread.start = file.footer.to.next;
                return Ok(HistoryPiece::File(Box::new(file)));
            }
            Some(later_file) => {
                let start = later_file.footer.from.next;
                self.after_gap = Some(later_file);
                start
            }
            None => self.unread.end,
        };
        self.unread.start = gap_end;

        // Unless a damaged file explains the gap, a file is lost.
        let lost = || self.history.extent.lost_at(store, self.previous_end.as_ref(), first);
        Ok(HistoryPiece::Gap(first, first_damage.unwrap_or_else(lost)))
    }
}

impl Iterator for HistoryScan<'_> {
    type Item = Result<HistoryPiece, PastError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.unread.is_empty() { None } else { Some(self.next_piece()) }
    }
}

//! The external sort that the loader of a table uses. It adapts the time-ordered sorter of imports to `u64` sort keys.

use std::io;

use featuregrid_actors::tables::{LoadError, RecordSort};
use featuregrid_base::memory;
use featuregrid_protocol::time::Timestamp;

use super::sort::RowSorter;

/// A sort uses 1/128 of the memory limit, but at most this much. A table load runs two sorts at a time.
const SORT_BYTES_MAX: usize = 32 << 20;

pub struct DiskSort(RowSorter);

impl DiskSort {
    pub fn new() -> Result<Self, LoadError> {
        RowSorter::new(memory::share(128, SORT_BYTES_MAX)).map(Self).map_err(no_space)
    }
}

impl RecordSort for DiskSort {
    fn push(&mut self, order: u64, item: &[u8]) -> Result<(), LoadError> {
        self.0.push(Timestamp(flip(order) as i64), item).map_err(no_space)
    }

    fn finish(self, mut take: impl FnMut(u64, &[u8]) -> Result<(), LoadError>) -> Result<(), LoadError> {
        self.0.finish(|time, item| take(flip(time.0 as u64), item).map_err(io::Error::other)).map_err(no_space)
    }
}

/// Unwraps an error of the caller's callback, and treats any other error as a lack of temporary space.
fn no_space(error: io::Error) -> LoadError {
    error.downcast().unwrap_or_else(|error| {
        LoadError::Waiting(format!("a temporary file: {error}; set TMPDIR to a folder with space for the source"))
    })
}

/// Flips the sign bit, so that unsigned keys keep their order when the sorter compares them as signed times.
fn flip(order: u64) -> u64 {
    order ^ (1 << 63)
}

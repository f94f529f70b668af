//! Imports: events from files that replace the log of a source before a time.
//!
//! `featuregrid import` checks the rows (`rows`), orders them by event time on the local disk (`sort`), and packs them
//! into files (`prepare`). A node writes these to the object store, where backfills and training sets read them
//! (`stored`). Their format is in [`crate::event_files`].

mod prepare;
mod record_sort;
mod rows;
mod sort;
mod stored;
#[cfg(test)]
mod tests;

pub use self::prepare::{PreparedImport, find_event_source, find_source};
pub use self::record_sort::DiskSort;
pub(crate) use self::rows::NO_SPACE;
pub use self::rows::{ImportCounts, ImportOptions};
pub use self::stored::{ImportCut, StoredImport, damaged_imports, put_file, require_stored, stored_rows};

//! The one reader of past records, for backfills, the check of an import, `explain` and training sets.
//!
//! The past of a source is its import, then its event history, then its log. Whatever is read is checked: a file
//! against its checksum and its name, and a sequence of files for gaps. A [`PastError`] tells an outage from damage.
//!
//! Parts: `listing` finds the files of the history, `partition` checks their sequence, and `history_file` and `import`
//! fetch files. [`checksums`] protects a file of the history. [`HistoryReader`] serves commands that run without a
//! node, and [`verify_past`] checks everything. A node adds its log, in `featuregrid_server::past`.
//!
//! A derived source has the past of its parent up to its start, and the lookups of its last `fill`.

pub mod checksums;
mod error;
mod fill;
mod history_file;
pub mod history_format;
mod import;
mod listing;
mod offline;
mod partition;
mod verify;

pub use self::error::PastError;
pub use self::fill::{BlockStore, FillCleaner, FilledLookups, StoredFills};
pub use self::history_file::{CheckedHistoryFile, ListedHistoryFile};
pub use self::import::{fetch_import_file, open_import};
pub use self::listing::HistoryListing;
pub use self::offline::HistoryReader;
pub use self::partition::{NewestFiles, PartitionHistory};
pub use self::verify::verify_past;

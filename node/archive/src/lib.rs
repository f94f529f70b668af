//! The owner of the logs in the object store: the event history, imports, fills, and the segments of tables and derived
//! sources. The cost of an operation depends on the days that it touches, and not on the age of the cluster.
//!
//! An *import* is past events uploaded from files. A *derived source* adds looked-up fields to the events of a parent
//! source, and a *fill* computes these fields for past events.
//!
//! | module | content |
//! |---|---|
//! | [`catalog`] | finds history files by source and day, and detects gaps between them |
//! | [`reader`] | prefetches files within a memory limit, and checks them |
//! | [`janitor`] | the retention rule of every kind of object, and the sweeps that delete by these rules |
//! | [`segments`] | the log of a table, or of a partition of a derived source |
//! | `history_file`, [`checksums`], [`history_format`] | one history file |
//! | [`compaction`], [`merged_file`] | merges the history files of closed days |
//! | [`exported`] | the gaps of a history whose files are imported |
//! | `fill` | the lookups that were computed for past events |
//! | `offline` | blocking access for commands that run without a node |
//! | `verify` | checks all files |
//!
//! The past of a source is its import, then its event history, then its log, which `featuregrid_server::past` adds. A
//! derived source shares the past of its parent up to its start. A [`PastError`] distinguishes an outage from damage.

pub mod catalog;
pub mod checksums;
pub mod compaction;
mod error;
pub mod exported;
mod fill;
mod history_file;
pub mod history_format;
pub mod janitor;
pub mod merged_file;
mod offline;
pub mod reader;
pub mod segments;
mod verify;

pub use self::error::PastError;
pub use self::fill::{BlockStore, FilledLookups, StoredFills};
pub use self::history_file::{CheckedHistoryFile, ListedHistoryFile};
pub use self::offline::HistoryReader;
pub use self::verify::{VerifiedFiles, verify_past};

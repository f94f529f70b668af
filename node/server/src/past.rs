//! Reads past records inside a node, for backfills, the check of an import and `explain`.
//!
//! `reader` passes on each `record` of the log, or of a file that [`featuregrid_archive`] has fetched and checked.

mod reader;
mod record;

pub(crate) use self::reader::{FetchedFiles, PastReader, read_in_background};
pub(crate) use self::record::PastRecord;

//! Finds the records of keys in the object store, and removes those of erased keys. The rule is R5 of protocol X in
//! `docs/internals/protocols.md`.
//!
//! [`ObjectPass`] does both: a search is a dry run of erasing all data of the keys. Only the decoder decides which
//! records belong to a key, so a reader gets the same rows before and after a rewrite.
//!
//! | file | content |
//! |---|---|
//! | `pass` | walks through the store folder by folder, and records checkpoints |
//! | `examiner` | decides which objects must be read, and finds the records in each |
//! | `history_file`, `import_file`, `sink_objects`, `parquet_file` | the formats that are written again |
//! | `import_images` | the old rows of changes that were imported from columns |
//! | `aggregates` | snapshots and health profiles, which are only searched |
//! | `records` | decides on each record of an object |
//! | `fills` | the values that were looked up for the past records of a derived source |
//! | `store` | reads an object, and replaces it unless it has changed |
//! | `findings`, `mentions` | the result of a search; the text of keys in the data of others |

mod aggregates;
mod examiner;
mod fills;
mod findings;
mod history_file;
mod import_file;
mod import_images;
mod mentions;
mod parquet_file;
mod pass;
mod records;
mod sink_objects;
mod store;
#[cfg(test)]
mod tests;

pub use self::aggregates::EntityCounts;
pub use self::examiner::is_valid_replacement;
pub use self::findings::ErasureFindings;
pub use self::import_file::{ImportFileEraser, RewrittenObject};
pub use self::mentions::MentionSearch;
pub use self::pass::{ObjectPass, PassCheckpoints};

//! Files of events and of rows, on disks and in the object store, for nodes and for commands that run without one.
//!
//! Each folder imports only those below it.
//!
//! | folder | content |
//! |---|---|
//! | [`push`] | the batches in which files of events are appended |
//! | [`import`] | checks, sorts and stores imported events |
//! | [`event_files`] | the records in files of events |
//! | [`input`] | folders on disks and in buckets; rows of JSON, CSV and Parquet files |
//! | [`schemas`] | schemas of Avro and Protobuf records, from the registry or the object store |
//! | [`stored`] | the control log and the manifests of a cluster; damaged objects |
//! | [`definition_file`], [`arrow`] | files of definitions; values as Arrow arrays |
//! | `chunk_file` | the temporary file of an import or a push |

pub mod arrow;
mod chunk_file;
pub mod definition_file;
pub mod event_files;
pub mod import;
pub mod input;
pub mod push;
pub mod schemas;
pub mod stored;

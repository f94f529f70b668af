//! Self-tests of [`tls`] and of a running [`cluster`], the latter with a test record from `record`. The object store
//! self-test is in [`featuregrid_object_store::selftest`], because every node runs it.

pub mod cluster;
mod record;
pub mod tls;

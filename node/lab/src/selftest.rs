//! Self-tests of [`tls`] and of a running [`cluster`], the latter with a test record from `record`. That of object
//! stores is [`featuregrid_object_store::selftest`], because every node runs it.

pub mod cluster;
mod record;
pub mod tls;

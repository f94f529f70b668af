//! The decision logic of featuregrid. Except for `host`, this crate is pure and synchronous: it takes time and input as
//! arguments, returns effects, and uses no clock, socket, disk, thread or random number source.
//!
//! The path of an event: [`decode`] turns records into rows with programs from [`expression`], [`feed`] carries them in
//! frames, and [`shard`] drops duplicates ([`dedup`]) and updates the [`entity`], its [`window`] ladders and their
//! [`aggregate`] cells. [`ownership`] contains leases, range ownership, placement and the control log. [`training`]
//! computes past values from the events that [`history`] archives. [`ports`] defines the object store interface.
//! [`replicas`] decides which ranges a node holds and serves, [`schemas`] what the schema id of a record means, and
//! [`sinks`] which records leave the cluster. [`backfill`] decides what is read for new features, and when they answer.
//! [`joins`] computes joined views from the results of other views, and [`tables`] copies topics and files to table logs.
//! [`lookups`] makes the records of derived sources. [`listing`] decides which files of a folder count.
//! [`explain`] replays the events behind a value, and [`health`] profiles served values. [`memory`] divides the memory limit of a node.
//! [`erasure`] orders the steps that remove a key.

pub mod ports;
pub mod schemas;
pub mod expression;
pub mod decode;
pub mod feed;
pub mod shard;
pub mod snapshot;
pub mod dedup;
pub mod entity;
pub mod window;
pub mod aggregate;
pub mod joins;
pub mod listing;
pub mod tables;
pub mod lookups;
pub mod history;
pub mod training;
pub mod backfill;
pub mod erasure;
pub mod explain;
pub mod health;
pub mod memory;
pub mod ownership;
pub mod replicas;
pub mod sinks;
#[cfg(feature = "host")]
pub mod host;

pub use featuregrid_protocol::varint::CorruptState;

//! The decision logic of featuregrid. Except for `host`, this crate is pure and synchronous: it takes time and input as
//! arguments, returns effects, and uses no clock, socket, disk, thread or random number source.
//!
//! The path of an event: [`decode`] turns records into rows with programs from [`expression`], [`feed`] carries them in
//! frames, and [`shard`] drops duplicates ([`dedup`]) and updates the [`entity`], its [`window`] ladders and their
//! [`aggregate`] cells.
//!
//! - [`ownership`]: leases, range ownership, placement and the control log.
//! - [`replicas`]: which ranges a node holds and serves.
//! - [`ports`]: the object store interface.
//! - [`schemas`]: resolves the schema ids of records.
//! - [`history`] archives events, and [`training`] computes past values from them.
//! - [`backfill`]: which past events are read for new features, and when these are served.
//! - [`resumption`]: where a stopped source continues.
//! - [`sinks`]: which records leave the cluster.
//! - [`joins`]: computes joined views from the results of other views.
//! - [`tables`] copies topics and files to table logs, and [`listing`] selects the data files of a folder.
//! - [`derived`]: produces the records of derived sources.
//! - [`explain`] replays the events behind a value, and [`health`] profiles served values.
//! - [`memory`]: divides the memory limit of a node.
//! - [`view_cpu`]: samples the CPU time of each view.
//! - [`erasure`]: orders the steps that remove a key.

pub mod ports;
pub mod view_cpu;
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
pub mod derived;
pub mod history;
pub mod training;
pub mod backfill;
pub mod erasure;
pub mod explain;
pub mod health;
pub mod memory;
pub mod ownership;
pub mod replicas;
pub mod resumption;
pub mod sinks;
#[cfg(feature = "host")]
pub mod host;

pub use featuregrid_protocol::varint::CorruptState;

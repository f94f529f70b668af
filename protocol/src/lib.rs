//! Shared types of featuregrid: ids, definitions, stored formats, the gRPC API and its client. Except for the client,
//! this crate uses no clock, I/O, threads or randomness.
//!
//! | term | meaning | where |
//! |---|---|---|
//! | source | a topic with its fields, event timestamp and allowed lateness | [`plan::SourcePlan`] |
//! | record / event | as read from the log / decoded and timestamped | [`row`] |
//! | feature view | entity, source, filter and aggregations | [`plan::ViewPlan`] |
//! | derived / on-demand feature | expression over features / also over request values | [`plan::DerivedFeature`], [`request`] |
//! | measure | (filter, value, numeric domain): one column of accumulators | [`plan::Measure`] |
//! | window, hop | the time interval that is aggregated / the granularity of its tail edge | [`plan::Window`] |
//! | ladder | the tiles of an entity, from fine (recent) to coarse (old) | [`plan::LadderPlan`] |
//! | frontier, offset vector `v` | per partition: the next offset to apply and the maximum event time | [`position`] |
//! | token | an offset vector that a client can require, for read-your-writes | [`position::OffsetVector`] |
//! | range | a prefix of the 64-bit key-hash space; the unit of placement and ownership | [`range::RangeId`] |
//! | generation | the id of an immutable set of subscribed ranges | [`ids::Generation`] |
//! | frame | all rows of `[from, to)` of one partition for the ranges of a generation | [`frame::Frame`] |
//! | epoch, lease | version of a range's ownership / a node's right to write | [`manifest`], [`lease`] |
//! | manifest | the object with the owner and snapshot of a range | [`manifest::Manifest`] |
//! | node record | the offsets of a node's idle ranges, stored in its lease | [`node_record::NodeRecord`] |
//! | sink | sends records of features to a destination | [`plan::sink`], [`sinks`] |
//! | usage | when features were last read, and by whom | [`usage`] |
//! | control log | numbered changes of the definitions | [`control`] |
//! | erasure | removes the entities and earlier records of some keys | [`erasure`] |
//! | format level | which stored formats and definitions a cluster may use | [`format_level`] |
//! | event history, link | accepted events as files in the object store / the boundary between two files | [`history`] |
//!
//! Reading order: [`ids`], [`time`], [`number`], [`key`], [`range`], [`expression`], [`plan`], [`row`], [`position`],
//! [`frame`], then the stored formats [`control`], [`lease`], [`manifest`], [`node_record`] and their [`codec`].

pub mod backfill;
pub mod bundle;
#[cfg(feature = "client")]
pub mod client;
pub mod codec;
pub mod control;
pub mod definition;
pub mod diagnostics;
pub mod erasure;
pub mod expression;
pub mod format_level;
pub mod frame;
pub mod history;
pub mod ids;
pub mod import;
pub mod key;
pub mod lease;
pub mod lifetime_limits;
pub mod limits;
pub mod log_ends;
pub mod derived;
pub mod manifest;
pub mod node_record;
pub mod number;
pub mod partitioner;
mod path;
pub mod plan;
pub mod mutations;
pub mod position;
pub mod range;
pub mod request;
pub mod replay_marks;
pub mod row;
pub mod schema;
pub mod shared;
pub mod sinks;
pub mod snapshot;
pub mod source_change;
pub mod store_copy;
pub mod table_log;
pub mod time;
pub mod topics;
pub mod usage;
pub mod value;
pub mod varint;
#[cfg(feature = "wire")]
pub mod wire;
pub mod yaml;

//! The featuregrid server: the I/O around the decisions of `featuregrid_actors`.
//!
//! Kafka is in `featuregrid_kafka`, object stores are in `featuregrid_object_store`, and access control is in
//! `featuregrid_access`. All share `featuregrid_base` with this crate. Each folder imports only those below it.
//!
//! | folder | content |
//! |---|---|
//! | [`client`] | connections from commands to a running node |
//! | [`config`] | settings from flags, environment and file |
//! | [`serve`] | gRPC, Feast's HTTP API, the console, metrics and probes |
//! | [`node`] | starts and stops the parts of a node; its status |
//! | [`store`] | checks and copies the object store as a whole |
//! | [`tables`] | the loaders of tables |
//! | `explain` | reads the past records behind a value |
//! | [`backfill`] | plans changes of definitions, and reads past events for them |
//! | [`table_sources`] | the topics and the files of tables |
//! | [`inference`] | writes first definitions from a sample of events |
//! | [`training`] | training sets |
//! | [`past`] | reads and checks imports, the event history and intervals of the log |
//! | [`import`], [`history`] | imported events; the event history |
//! | `event_files` | the records in files of events |
//! | [`sinks`] | sends records to Kafka, HTTP, Redis and Parquet, and asks models |
//! | [`health`] | samples served values, and compares their distributions |
//! | `joins` | reads of joined views, and of views with different keys |
//! | [`cluster`] | gossip, peers, ownership, replicas, snapshots |
//! | [`ingest`] | the embedded log, partition readers, dead letters, start offsets |
//! | [`schemas`] | schemas of Avro and Protobuf records: cache, object store, registry |
//! | [`routing`] | finds the shard or the node for each key of a read |
//! | [`state`] | plans and progress, shared between tasks |
//! | [`input`] | folders on disks and in buckets; rows of JSON, CSV and Parquet files |
//! | [`disk`] | the data folder |
//! | [`telemetry`], [`tls`], [`convert`] | metrics, logs and traces; certificates; values as JSON and protobuf |

pub mod backfill;
pub mod client;
pub mod cluster;
pub mod config;
pub mod convert;
pub mod disk;
mod event_files;
mod explain;
pub mod files;
pub mod health;
pub mod history;
pub mod import;
pub mod inference;
pub mod ingest;
pub mod input;
mod joins;
pub mod listening;
pub mod machine;
pub mod node;
pub mod past;
pub mod routing;
pub mod schemas;
pub mod serve;
pub mod sinks;
pub mod state;
pub mod store;
pub mod table_sources;
pub mod tables;
pub mod telemetry;
pub mod tls;
pub mod training;

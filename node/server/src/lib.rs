//! The featuregrid server: the I/O around the decisions of `featuregrid_actors`.
//!
//! Kafka is in `featuregrid_kafka`, object stores are in `featuregrid_object_store`, files are in `featuregrid_files`,
//! the sources of tables are in `featuregrid_tables`, access control is in `featuregrid_access`, and the admission of
//! reads is in `featuregrid_admission`. Common parts are in `featuregrid_base`. Each folder imports only those below it.
//!
//! | folder | content |
//! |---|---|
//! | [`client`] | connections from commands to a running node |
//! | [`config`] | settings from flags, environment and file |
//! | [`serve`] | gRPC, Feast's HTTP API, the console, metrics and probes |
//! | [`node`] | starts and stops the parts of a node; its status |
//! | `erasure` | activates erasures, removes their records from the store and the data folder, and searches for them |
//! | `janitor` | schedules the sweeps that delete old objects from the store |
//! | `compaction` | schedules the merging of history files |
//! | `costs` | adds up the requests that all nodes send to the store |
//! | [`store`] | checks and copies the object store as a whole |
//! | [`sinks`] | sends records to Kafka, HTTP, Redis and Parquet, and asks models |
//! | `derived` | the loaders, fills and repairs of derived sources |
//! | [`tables`] | the loaders of tables |
//! | `explain` | reads the past records behind a value |
//! | [`backfill`] | reads past events for new features |
//! | [`planning`] | plans changes of definitions, and imports |
//! | `past` | passes on the records of imports, of the event history and of intervals of the log |
//! | [`history`] | writes the event history |
//! | [`health`] | samples served values, and compares their distributions |
//! | `usage` | records when features are read, and by whom |
//! | `joins` | reads of joined views, and of views with different keys |
//! | [`services`] | what every feature uses of a node |
//! | [`cluster`] | gossip, peers, ownership, replicas, snapshots |
//! | [`ingest`] | the embedded log, partition readers, dead letters, start offsets |
//! | [`schemas`] | keeps the schemas of Avro and Protobuf records |
//! | [`routing`] | finds the shard or the node for each key of a read |
//! | [`state`] | plans and progress, shared between tasks |
//! | [`disk`] | the data folder |
//! | [`telemetry`], [`tls`] | metrics, logs and traces; certificates |

pub mod backfill;
pub mod planning;
pub mod client;
pub mod cluster;
mod compaction;
pub mod config;
mod costs;
mod derived;
pub mod disk;
mod erasure;
mod explain;
pub mod health;
pub mod history;
pub mod ingest;
mod janitor;
mod joins;
pub mod listening;
pub mod machine;
pub mod node;
mod past;
pub mod routing;
pub mod schemas;
pub mod serve;
pub mod services;
pub mod sinks;
mod sources;
pub mod state;
pub mod store;
pub mod tables;
pub mod telemetry;
pub mod tls;
mod usage;

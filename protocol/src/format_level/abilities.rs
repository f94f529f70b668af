//! The format level at which each ability begins, for gates such as `level >= FormatLevel::BACKFILLS`.
//!
//! The format level is the version of what the nodes of a cluster may write and send. The level is raised only when all
//! nodes support the new one, so that releases can be mixed during an upgrade.
//!
//! The syntax of definitions is not listed here. The parser names each key together with the level that it needs. See
//! `docs/concepts/glossary.md` for the terms below.

use super::FormatLevel;

impl FormatLevel {
    /// A plan records which events its new columns lack.
    pub const COVERAGE_STARTS: Self = Self::TWO;
    /// The event history publishes how far it is complete.
    pub const HISTORY_COVERAGE: Self = Self::TWO;
    /// The local log stores record headers.
    pub const RECORD_HEADERS: Self = Self::TWO;

    /// A change of the definitions can compute new features from past events.
    pub const BACKFILLS: Self = Self::THREE;
    /// Past events can be imported from files.
    pub const IMPORTS: Self = Self::THREE;
    /// Ranges can be split while the cluster runs.
    pub const SPLITS: Self = Self::THREE;
    /// Fields use the schema that Kafka Connect embeds in a JSON record.
    pub const CONNECT_SCHEMAS: Self = Self::THREE;
    /// Timestamps may be spelled as databases and spreadsheets export them.
    pub const EXPORTED_TIMES: Self = Self::THREE;
    /// Schemas are no longer read with the rules of `ParsedSchema::at_level_two`.
    pub const CORRECTED_SCHEMAS: Self = Self::THREE;
    /// A stored schema records its registry subject.
    pub const SCHEMA_SUBJECTS: Self = Self::THREE;
    /// A position identifies its last record, so that a rewritten log is detected.
    pub const RECORD_FINGERPRINTS: Self = Self::THREE;
    /// A lease holds the offsets of its node's idle ranges.
    pub const NODE_RECORDS: Self = Self::THREE;
    /// The name of each node is stored.
    pub const NODE_NAMES: Self = Self::THREE;
    /// Feature health profiles and references are stored.
    pub const HEALTH_PROFILES: Self = Self::THREE;
    /// Nodes compare their clocks.
    pub const PEER_CLOCKS: Self = Self::THREE;
    /// A node can ask a peer to explain a value.
    pub const REMOTE_EXPLAIN: Self = Self::THREE;
    /// A request that a sink send its entities again is stored.
    pub const STORED_RESENDS: Self = Self::THREE;
    /// The id of a very late event is remembered from its arrival.
    pub const LATE_EVENT_IDS: Self = Self::THREE;

    /// Timestamps after `Timestamp::LATEST_OF_LEVEL_THREE` are accepted.
    pub const LATEST_TIMESTAMPS: Self = Self::FOUR;
    /// A fingerprint also has a checksum that ignores the record's timestamp.
    pub const CONTENT_FINGERPRINTS: Self = Self::FOUR;
    /// A table rejects a key that does not have its declared type.
    pub const TYPED_TABLE_KEYS: Self = Self::FOUR;
    /// A table keeps rows that are dated in the future.
    pub const FUTURE_TABLE_ROWS: Self = Self::FOUR;
    /// Each segment (stored piece) of a table's log records what was loaded, so that rows can be withdrawn and pruned.
    pub const TABLE_LEDGERS: Self = Self::FOUR;
    /// A changed table is loaded before the switch to its new definitions.
    pub const STAGED_TABLES: Self = Self::FOUR;
    /// A table log stores the vectors from files in binary form.
    pub const BINARY_VECTORS: Self = Self::FOUR;
    /// Without Kafka, the tables of one topic share its records.
    pub const SHARED_LOCAL_TOPICS: Self = Self::FOUR;
    /// Stored health profiles include their details.
    pub const HEALTH_DETAILS: Self = Self::FOUR;
    /// The event history records where each partition begins.
    pub const HISTORY_STARTS: Self = Self::FOUR;
    /// Several feed messages travel to a peer together.
    pub const FEED_BUNDLES: Self = Self::FOUR;
    /// A peer answers reads in packed form, and can report overload.
    pub const PACKED_PEER_READS: Self = Self::FOUR;
    /// One entry of the dead-letter file holds several dead letters.
    pub const DEAD_LETTER_BATCHES: Self = Self::FOUR;
    /// An import can add or replace an interval, and records its cutover offsets.
    pub const IMPORT_INTERVALS: Self = Self::FOUR;
    /// The offset interval that a backfill reserves is sized by its longest partition, instead of having a fixed
    /// length.
    pub const COMPACT_BACKFILL_OFFSETS: Self = Self::FOUR;
    /// A source can enrich the events of another one with lookups.
    pub const DERIVED_SOURCES: Self = Self::FOUR;
    /// Keys can be erased.
    pub const ERASURES: Self = Self::FOUR;
    /// Definitions can consist of several files, which their owners apply separately.
    pub const DEFINITION_FOLDERS: Self = Self::FOUR;
    /// Every node supports the dry run of a change without a backfill.
    pub const FROM_NOW_DRY_RUNS: Self = Self::FOUR;
    /// Nodes exchange and store when each feature was last read.
    pub const USAGE_RECORDS: Self = Self::FOUR;

    /// A change of the definitions trusts the offsets that the nodes report, and so need not read the stored offsets of
    /// every range while ingest is paused.
    pub const TRUSTED_REPORTS: Self = Self::FIVE;
    /// A table's loader applies the `zone` of a field to the times of Parquet that have none.
    pub const LOCAL_PARQUET_TIMES: Self = Self::FIVE;
    /// An imported row can have the time of its arrival.
    pub const IMPORT_ARRIVALS: Self = Self::FIVE;
    /// A table's loader copies all versions in its first load, stores every move of its position, and remembers what
    /// has happened to its topic.
    pub const TOPIC_LEDGERS: Self = Self::FIVE;
    /// Changing rows carry the time of their change, and a lookup can ask for the state at a cutoff.
    pub const LOOKUP_CUTOFFS: Self = Self::FIVE;
    /// A table or a source with `row_key` has partial coverage if retention has deleted records that were never loaded.
    pub const LOST_ROWS: Self = Self::FIVE;
    /// In the topic of a table, JSON's `null` and Kafka Connect's envelope with a null payload are tombstones.
    pub const WRAPPED_TOMBSTONES: Self = Self::FIVE;
    /// An update of Maxwell or AWS DMS that changes a row's key deletes the row under its old key.
    pub const IMPLIED_DELETES: Self = Self::FIVE;
    /// A loader carries a row's previous value over Debezium's placeholder for an unchanged column.
    pub const CARRIED_VALUES: Self = Self::FIVE;
    /// The local log can be trimmed and compacted.
    pub const LOCAL_LOG_RETENTION: Self = Self::FIVE;
    /// An erasure removes the old row from a change, such as Debezium's `before`.
    pub const ERASED_BEFORE_IMAGES: Self = Self::FIVE;
    /// An erasure covers later copies of its events.
    pub const ERASED_COPIES: Self = Self::FIVE;
    /// An erasure deletes its entities from the Redis of sinks, whose guards name the latest erasure.
    pub const ERASED_IN_REDIS: Self = Self::FIVE;
    /// The key of a lookup applies only to the erasures at which that lookup existed.
    pub const SCOPED_LOOKUP_KEYS: Self = Self::FIVE;
    /// A sink takes event fields that are as long as a request value can be.
    pub const LONG_SINK_FIELDS: Self = Self::FIVE;
    /// An event for which a `where` cannot be evaluated flags the features behind it.
    pub const UNDECIDED_FILTERS: Self = Self::FIVE;
    /// An erasure does not wait for a source that cannot be read.
    pub const UNREAD_ERASURES: Self = Self::FIVE;
    /// Sources can be removed, purged, stopped and resumed, and removed ones do not count towards the limit.
    pub const SOURCE_CHANGES: Self = Self::FIVE;
    /// A request for the pages of a range names the definitions that they must follow.
    pub const INDEXED_PAGES: Self = Self::FIVE;
    /// A fill divides a large block of lookups into parts.
    pub const DIVIDED_BLOCKS: Self = Self::FIVE;
    /// An event's `split` can have any number of parts.
    pub const LONG_SPLITS: Self = Self::UNDECIDED_FILTERS;
    /// The object store records which dead letters were replayed.
    pub const STORED_REPLAYS: Self = Self::FIVE;
    /// A sink can log the calls of a service.
    pub const DECISION_LOGS: Self = Self::FIVE;
    /// A node writes the segments of all its partitions of a derived source as one object.
    pub const BUNDLED_SEGMENTS: Self = Self::FIVE;
    /// Nodes tell each other about new segments, and poll for them only rarely.
    pub const SEGMENT_NOTICES: Self = Self::FIVE;
    /// The history files of a closed day can be merged.
    pub const MERGED_HISTORY: Self = Self::FIVE;
    /// Nodes tell each other how many requests they send to the object store.
    pub const SHARED_COSTS: Self = Self::FIVE;
}

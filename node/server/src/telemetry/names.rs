//! Names, types, labels and help texts of all metrics. `docs/concepts/glossary.md` defines the terms in the help texts.
//!
//! Label values are names from the definitions (sources, views) or the access file, topics, partitions, or the words
//! listed in the help text; never an entity's key.
//!
//! The help texts are also the rows of a table in the manual, in the order of `ALL`. Words such as "its" or "these" may
//! therefore refer to the previous metric.

mod descriptor;

use descriptor::{BYTES, SECONDS, counter, gauge, seconds};
pub use descriptor::{MetricDescriptor, MetricKind};

/// Record counts by outcome.
pub const EVENTS_INGESTED: MetricDescriptor = counter(
    "featuregrid_events_ingested_total",
    &["source", "outcome"],
    "Records read, by outcome: routed, unmatched, tombstone, late or dead_lettered; a record that is read again is \
     counted only once",
);
/// Dead letters by reason.
pub const EVENTS_REJECTED: MetricDescriptor = counter(
    "featuregrid_events_rejected_total",
    &["source", "reason"],
    "Dead-letter records by reason: too_large, undecodable, unknown_schema, no_timestamp, undated, future, rejected or before_import",
);
/// Values that could not be used.
pub const FIELDS_BAD: MetricDescriptor = counter(
    "featuregrid_fields_bad_total",
    &["source", "field"],
    "Records with a bad value in a field that the definitions use. A value is bad if it has the wrong type, is out of \
     range, or loses precision because the field has no declared type",
);
/// Numbers that lost digits.
pub const FIELDS_ROUNDED: MetricDescriptor = counter(
    "featuregrid_fields_rounded_total",
    &["source", "field"],
    "Numbers that had more decimal places than their declared type allows",
);
/// Paths that did not occur.
pub const FIELDS_ABSENT: MetricDescriptor = counter(
    "featuregrid_fields_absent_total",
    &["source", "field"],
    "Events and rows in which a field's path was missing, for example after a column was renamed. An explicit null \
     is not counted",
);
/// Late records.
pub const EVENTS_LATE: MetricDescriptor = counter(
    "featuregrid_events_late_total",
    &["source", "action"],
    "Late records, by the source's late_policy: dead_letter, side_output or drop",
);
/// Written dead letters.
pub const DEAD_LETTERS_WRITTEN: MetricDescriptor = counter(
    "featuregrid_dead_letters_written_total",
    &["source", "reason"],
    "Dead letters and late records written to the dead-letter topic or file; a record that is rewritten after a crash \
     is counted again",
);
pub const DEAD_LETTER_ENTRIES: MetricDescriptor = counter(
    "featuregrid_dead_letter_entries_total",
    &[],
    "Writes to dead-letter storage. In a dead-letter file, each batch of dead letters counts as one write. In a \
     dead-letter topic, each record counts as one write",
);
/// Rows of a view.
pub const VIEW_ROWS: MetricDescriptor = counter(
    "featuregrid_view_rows_total",
    &["view", "outcome"],
    "Rows processed by a view, by outcome: applied, duplicate or rejected",
);
pub const VIEW_CPU: MetricDescriptor = MetricDescriptor {
    unit: SECONDS,
    ..counter(
        "featuregrid_view_cpu_seconds_total",
        &["view", "work"],
        "CPU time spent on a view, by type of work: ingest (the view's filters, expressions and windows) or read. The \
         time is estimated by measuring one in every 512 rows or entities",
    )
};
/// Freshness.
pub const EVENT_TO_FEATURE: MetricDescriptor = seconds(
    "featuregrid_event_to_feature_seconds",
    &[],
    "Time from an event's timestamp until reads on this node include the event; events that were in the log at startup \
     are not measured",
);
/// Time per stage.
pub const STAGE: MetricDescriptor = seconds(
    "featuregrid_stage_seconds",
    &["stage"],
    "Time that one batch spends in a stage. The ingest stages are `queue` (waiting in the log to be polled), `decode`, \
     `route` (sending the rows to the shards), `fold` (applying the rows in one shard) and `visible` (from sending the \
     rows until reads include them). The other stages are `read` (answering a read in the shards), `snapshot` (one \
     step of writing a snapshot, or of switching to a backfill's results) and `activate` (loading evicted entities \
     from disk)",
);
/// Reads.
pub const READ: MetricDescriptor = seconds(
    "featuregrid_read_seconds",
    &["api", "outcome"],
    "Read latency, by API (grpc or feast) and outcome: ok, invalid, deadline, unavailable or error",
);
/// Reads rejected by admission control.
pub const READS_REFUSED: MetricDescriptor = counter(
    "featuregrid_reads_refused_total",
    &["reason"],
    "Reads from clients and peers that the node has refused or dropped, by reason: full, deadline, memory, \
     too_large, slow_client or expired",
);
/// The use of `serve.max_reads`.
pub const READS_IN_FLIGHT: MetricDescriptor =
    gauge("featuregrid_reads_in_flight", &[], "Running or queued reads; a large request counts as several");
/// The use of the memory for replies.
pub const REPLY_BYTES: MetricDescriptor = MetricDescriptor {
    unit: BYTES,
    ..gauge("featuregrid_reply_bytes", &[], "Memory used by replies that are being built or sent")
};
/// Pushes.
pub const PUSH: MetricDescriptor = seconds(
    "featuregrid_push_seconds",
    &["outcome"],
    "Time from a push until reads include its event; the outcomes are the same as for reads",
);
/// Requests with events over HTTP.
pub const HTTP_EVENT_REQUESTS: MetricDescriptor = counter(
    "featuregrid_http_event_requests_total",
    &["sender", "outcome"],
    "Requests to /events/SOURCE by sender (batch, pubsub or firehose) and outcome: acknowledged, refused (status \
     4xx) or unavailable (429 and 5xx)",
);
/// Events over HTTP.
pub const HTTP_EVENTS: MetricDescriptor = counter(
    "featuregrid_http_events_total",
    &["sender", "kind"],
    "Events in acknowledged requests to /events/SOURCE, by kind: valid, invalid (a dead letter) or without_id (valid, \
     but missing the event_id field that the source declares)",
);
/// Calls by client library.
pub const REQUESTS: MetricDescriptor = counter(
    "featuregrid_requests_total",
    &["client"],
    "Reads and pushes by client library: python, rust, go, java, feast (the plugin and the HTTP API) or other",
);
/// Status of returned values.
pub const FEATURE_STATUS: MetricDescriptor =
    counter("featuregrid_feature_status_total", &["view", "status"], "Returned feature values by view and status");
/// Age of a view's newest event.
pub const FEATURE_FRESHNESS: MetricDescriptor = MetricDescriptor {
    unit: SECONDS,
    ..gauge("featuregrid_feature_freshness_seconds", &["view"], "Age of the newest event in the view's source")
};
/// Lag.
pub const CONSUMER_LAG: MetricDescriptor = gauge(
    "featuregrid_consumer_lag_records",
    &["topic", "partition"],
    "Number of offsets between the next record to apply and the end of the partition",
);
/// Halted partitions.
pub const PARTITIONS_HALTED: MetricDescriptor = gauge(
    "featuregrid_partitions_halted",
    &[],
    "Halted partitions; the node's log output and `featuregrid status` show the reason",
);
pub const SCHEMAS: MetricDescriptor = gauge(
    "featuregrid_schemas",
    &["state"],
    "Schema ids in the object store that the node has seen, by state: known, unknown (the registry had no schema for \
     the id, so records that use it become dead letters) or conflict (the registry's schema differs from the stored \
     one)",
);
pub const OBSTACLE: MetricDescriptor = gauge(
    "featuregrid_obstacle",
    &["cause"],
    "1 while an obstacle is blocking an operation; `featuregrid status` and /readyz show the details",
);
pub const TASK_FAILURES: MetricDescriptor = counter(
    "featuregrid_task_failures_total",
    &["task"],
    "Panics and errors in background tasks. Each failure either restarts the task or stops the node; the node's log \
     output shows the reason",
);
/// Paused ingest.
pub const BACKPRESSURE: MetricDescriptor = MetricDescriptor {
    unit: SECONDS,
    ..counter(
        "featuregrid_backpressure_seconds_total",
        &["cause"],
        "Total time that the log reader threads have spent paused, by cause: shards, dead_letters, memory or \
         definitions",
    )
};
/// Whether memory pauses ingest.
pub const CONSUMPTION_PAUSED: MetricDescriptor = gauge(
    "featuregrid_consumption_paused",
    &[],
    "1 while ingest is paused because entity state has reached the memory budget, or the process has reached its \
     memory limit",
);
/// Size of entity state.
pub const STATE_BYTES: MetricDescriptor = MetricDescriptor {
    unit: BYTES,
    ..gauge("featuregrid_state_bytes", &["tier"], "Bytes of entity state by tier: memory or disk")
};
/// Limit of entity state.
pub const MEMORY_BUDGET: MetricDescriptor = MetricDescriptor {
    unit: BYTES,
    ..gauge(
        "featuregrid_memory_budget_bytes",
        &[],
        "Limit for entity state in memory; ingest pauses when the limit is reached",
    )
};
/// The values of the label `use`.
pub const MEMORY_USES: [&str; 5] = ["entities", "index", "frames", "snapshots", "other"];
/// Memory of the process.
pub const MEMORY: MetricDescriptor = MetricDescriptor {
    unit: BYTES,
    ..gauge(
        "featuregrid_memory_bytes",
        &["use"],
        "Process memory by use: entities, index (including event ids and evicted entities), frames (rows buffered for \
         other nodes), snapshots (waiting for upload) or other",
    )
};
/// Limit of the process.
pub const MEMORY_LIMIT: MetricDescriptor =
    MetricDescriptor { unit: BYTES, ..gauge("featuregrid_memory_limit_bytes", &[], "Memory that the process may use") };
/// The limit that would end a pause.
pub const MEMORY_NEEDED: MetricDescriptor = MetricDescriptor {
    unit: BYTES,
    ..gauge(
        "featuregrid_memory_needed_bytes",
        &[],
        "Memory limit that the node would need in order to continue; 0 unless the node is waiting for memory",
    )
};
/// Entities.
pub const ACTORS: MetricDescriptor = gauge(
    "featuregrid_actors",
    &["state"],
    "Entities by state: resident (in memory) or passivated (evicted to disk); an entity counts once per view",
);
/// Cluster members.
pub const MEMBERS: MetricDescriptor = gauge(
    "featuregrid_members",
    &["state"],
    "Cluster members that this node knows about, including itself, by state: alive, leaving, suspect or down",
);
/// Log readers.
pub const PARTITIONS: MetricDescriptor = gauge(
    "featuregrid_partitions",
    &["reader"],
    "Partitions by reader: self (this node reads the partition) or other (another node reads it and forwards the rows)",
);
/// Key ranges.
pub const RANGES: MetricDescriptor = gauge(
    "featuregrid_ranges",
    &["state"],
    "Key ranges on this node, by state: owned, held (all replicas that serve reads, including the owned ranges) or \
     coming (replicas that are being restored or are catching up)",
);
/// Ownership changes.
pub const RANGE_MOVES: MetricDescriptor = counter(
    "featuregrid_range_moves_total",
    &["direction"],
    "Ranges whose ownership this node has gained (in) or lost (out)",
);
pub const EFFECTS_REFUSED: MetricDescriptor = counter(
    "featuregrid_effects_refused_total",
    &[],
    "Scheduled snapshot and manifest writes that were dropped because the node's lease ended before they were sent",
);
pub const FEED_EVENTS: MetricDescriptor = counter(
    "featuregrid_feed_events_total",
    &["kind"],
    "Activity in the replication feed, which forwards rows between nodes. The kinds of activity include frames sent, \
     gaps, nacks, log replays, new replicas joining, and mismatches with a log reader",
);
/// Pause during a transfer.
pub const MOVE_PAUSE: MetricDescriptor = MetricDescriptor {
    unit: SECONDS,
    ..gauge(
        "featuregrid_move_pause_seconds",
        &[],
        "Longest time that any range has been without an owner while moving away from this node; reads and ingest \
         continue during this time",
    )
};
/// Epochs.
pub const RANGE_EPOCH: MetricDescriptor = gauge(
    "featuregrid_range_epoch",
    &[],
    "Highest epoch among the ranges that this node owns; a range's epoch increases each time its owner changes",
);
/// Lease.
pub const LEASE_VALID: MetricDescriptor = gauge(
    "featuregrid_lease_valid",
    &[],
    "1 while the node's lease is valid; restart the node if the value stays at 0",
);
pub const LEASE_ASKED: MetricDescriptor = counter(
    "featuregrid_lease_asked_total",
    &[],
    "Number of times that another node has asked, through the object store, whether this node is still alive. If the \
     count keeps rising, gossip between the nodes is disrupted",
);
pub const RELOADED: MetricDescriptor =
    counter("featuregrid_reloaded_entities_total", &[], "Evicted entities that were brought back into memory");
pub const SCANNED_EVICTED: MetricDescriptor = counter(
    "featuregrid_snapshot_evicted_reads_total",
    &[],
    "Evicted entities that were read from disk for a snapshot",
);
pub const MERGED_TILES: MetricDescriptor = counter(
    "featuregrid_merged_tiles_total",
    &[],
    "Closed tiles that had to be merged during a read because the merged result was not cached. Only tiles that \
     contain sketches or lists are counted",
);
pub const UNMATCHED_RETRACTIONS: MetricDescriptor = counter(
    "featuregrid_retractions_unmatched_total",
    &[],
    "Row updates and deletions for which a view could not find the row's previous version to subtract. A value above 0 \
     means that the view is incorrect",
);
pub const PARTITION_COPIES: MetricDescriptor = counter(
    "featuregrid_partition_copies_total",
    &["source"],
    "Duplicate events that were counted twice because the copies arrived in different partitions. Detection relies on \
     sampling, so some duplicates can be missed. An event with several keys adds one to the metric for each key",
);
pub const LOG_UNVERIFIED: MetricDescriptor = counter(
    "featuregrid_log_unverified_total",
    &[],
    "Number of times that the node started reading a partition without verifying the last applied record against the \
     log. This happens if the record predates format level 3, or was removed by retention or compaction",
);
/// Definitions in force.
pub const CONTROL_INDEX: MetricDescriptor =
    gauge("featuregrid_control_index", &[], "Control index of the definitions currently in effect");
/// Object store requests.
pub const STORE_REQUESTS: MetricDescriptor = counter(
    "featuregrid_store_requests_total",
    &["request", "outcome"],
    "Object store requests by type and outcome. The possible outcomes depend on the type. For `get`: found, absent or \
     unavailable. For `list`: listed or unavailable. For `put`: done, lost (the write's precondition failed), retry or \
     unknown. For `delete`: done or unknown",
);
/// Object store traffic.
pub const STORE_BYTES: MetricDescriptor = MetricDescriptor {
    unit: BYTES,
    ..counter(
        "featuregrid_store_bytes_total",
        &["direction"],
        "Bytes read from and written to the object store, failed writes included",
    )
};
/// Billed requests.
pub const STORE_BILLED: MetricDescriptor = counter(
    "featuregrid_store_billed_requests_total",
    &["class"],
    "Object store requests, counted the way S3 bills them. The count includes retries and the parts of multipart \
     uploads. The class is write (PUT, POST, LIST) or read (GET, HEAD)",
);
/// Reads of snapshot parts.
pub const PARTS_READ: MetricDescriptor = counter(
    "featuregrid_parts_read_total",
    &["tier"],
    "Reads of snapshot parts by tier: disk (copy in node.data) or store (bucket)",
);
/// Size of the snapshot cache.
pub const PARTS_KEPT: MetricDescriptor = MetricDescriptor {
    unit: BYTES,
    ..gauge("featuregrid_parts_kept_bytes", &[], "Size of the snapshot parts that are cached in node.data")
};
/// Age of the oldest snapshot.
pub const SNAPSHOT_AGE: MetricDescriptor = gauge(
    "featuregrid_snapshot_age_seconds",
    &[],
    "Age of the oldest snapshot among the ranges that this node owns; after a crash, the log is replayed from that \
     point",
);
/// Snapshots.
pub const SNAPSHOTS: MetricDescriptor = counter(
    "featuregrid_snapshots_total",
    &["kind"],
    "Range snapshots by kind: base, delta, quiet (the range has no new rows, so only its offsets are stored) or failed \
     (will be retried)",
);
pub const SNAPSHOT_TIME: MetricDescriptor = seconds(
    "featuregrid_snapshot_seconds",
    &[],
    "Time to write one base or delta snapshot of a range, from the start of the scan until the snapshot is committed \
     to the object store",
);
/// Size of snapshots.
pub const SNAPSHOT_BYTES: MetricDescriptor =
    counter("featuregrid_snapshot_bytes_total", &[], "Total size of the base and delta snapshots written");
/// Pending uploads.
pub const SNAPSHOT_DEBT: MetricDescriptor =
    gauge("featuregrid_snapshot_debt_bytes", &[], "Bytes of encoded snapshot parts waiting to be uploaded");
/// Archived events.
pub const HISTORY_EVENTS: MetricDescriptor =
    counter("featuregrid_history_events_total", &[], "Events written to the event history");
/// Size of the event history.
pub const HISTORY_BYTES: MetricDescriptor = MetricDescriptor {
    unit: BYTES,
    ..counter("featuregrid_history_bytes_total", &[], "Bytes written to the event history")
};
/// Lag of the event history.
pub const HISTORY_LAG: MetricDescriptor = gauge(
    "featuregrid_history_lag_records",
    &["topic", "partition"],
    "Applied offsets that are not in the event history yet",
);
/// Whether a backfill runs. At the *switch*, the backfilled state begins to be served.
pub const BACKFILL_RUNNING: MetricDescriptor = gauge(
    "featuregrid_backfill_running",
    &[],
    "1 while a backfill or an import is in progress; returns to 0 when the cluster switches to the results",
);
/// Progress of the backfill.
pub const BACKFILL_RECORDS: MetricDescriptor = gauge(
    "featuregrid_backfill_records",
    &["state"],
    "Offsets in the running backfill, by state: done (already read by this node) or left (still to be read)",
);
/// Gaps in the event history.
pub const HISTORY_MISSING: MetricDescriptor = counter(
    "featuregrid_history_missing_total",
    &[],
    "Offsets deleted from the topic before they reached the event history; if above 0, increase the topic's retention",
);
/// Limit of pending uploads.
pub const SNAPSHOT_DEBT_MAX: MetricDescriptor = MetricDescriptor {
    unit: BYTES,
    ..gauge(
        "featuregrid_snapshot_debt_max_bytes",
        &[],
        "Upper limit for featuregrid_snapshot_debt_bytes; when the limit is reached, further snapshots wait",
    )
};
/// Overdue snapshots.
pub const SNAPSHOT_ALARM: MetricDescriptor = gauge(
    "featuregrid_snapshot_alarm",
    &[],
    "1 if a range has had no snapshot for three intervals; check the object store",
);
/// Staleness.
pub const STALENESS: MetricDescriptor = MetricDescriptor {
    unit: SECONDS,
    ..gauge(
        "featuregrid_staleness_seconds",
        &["source"],
        "Upper bound on how long the source's events have been waiting in the log without being applied. The value \
         grows while a partition is halted",
    )
};
/// Records read at the start.
pub const RECOVERY_RECORDS: MetricDescriptor =
    gauge("featuregrid_recovery_records", &[], "Records read from the log at startup to catch up from the snapshots");
/// The time to apply the records that `RECOVERY_RECORDS` counts.
pub const RECOVERY_TIME: MetricDescriptor = MetricDescriptor {
    unit: SECONDS,
    ..gauge(
        "featuregrid_recovery_seconds",
        &[],
        "Time that the node took to catch up with the log after startup. While the node is still catching up, the \
         value is the time elapsed so far",
    )
};
pub const CLOCK_OFFSET: MetricDescriptor = MetricDescriptor {
    unit: SECONDS,
    ..gauge(
        "featuregrid_clock_offset_seconds",
        &[],
        "How far the node's clock is ahead of the object store's clock, with a precision of one second. 0 if the store \
         is a folder",
    )
};
/// Accounting.
pub const ACCOUNTING_HOLDS: MetricDescriptor =
    gauge("featuregrid_accounting_holds", &[], "1 while every record is accounted for; if 0, report a bug");
/// Process start.
pub const START_TIME: MetricDescriptor = MetricDescriptor {
    unit: SECONDS,
    ..gauge("featuregrid_start_time_seconds", &[], "Start time of the process in seconds since 1970")
};
/// Version.
pub const BUILD_INFO: MetricDescriptor = MetricDescriptor {
    name: "featuregrid_build_info",
    kind: MetricKind::Info,
    unit: None,
    labels: &["version"],
    help: "Version of the program",
};

pub const SINK_RECORDS: MetricDescriptor = counter(
    "featuregrid_sink_records_total",
    &["sink", "outcome"],
    "Records processed by a sink, by outcome: sent, filtered, dead or skipped",
);
pub const SINK_LAG: MetricDescriptor = MetricDescriptor {
    unit: SECONDS,
    ..gauge(
        "featuregrid_sink_lag_seconds",
        &["sink"],
        "How long a sink's undelivered events have been waiting in the log",
    )
};
pub const SINK_BUFFER: MetricDescriptor = MetricDescriptor {
    unit: BYTES,
    ..gauge("featuregrid_sink_buffer_bytes", &["sink"], "Memory used by records waiting for a model or a destination")
};
pub const SINK_REQUEST: MetricDescriptor =
    seconds("featuregrid_sink_request_seconds", &["sink"], "Time to deliver one batch of records");
pub const SINK_RETRIES: MetricDescriptor =
    counter("featuregrid_sink_retries_total", &["sink"], "Failed attempts to call a destination or a model");
pub const SINK_STOPPED: MetricDescriptor = gauge(
    "featuregrid_sink_stopped",
    &["sink"],
    "1 if the most recent attempt to call a destination or a model failed",
);
pub const SINK_HOLDS_INGEST: MetricDescriptor =
    gauge("featuregrid_sink_holds_ingest", &["sink"], "1 while ingest is waiting for a sink to catch up");
pub const MODEL: MetricDescriptor = seconds("featuregrid_model_seconds", &["sink"], "Duration of a request to a model");

// Tables. Each is reported by the node that runs its loader, which copies the table's source to the object store.
pub const TABLE_STATE: MetricDescriptor = gauge(
    "featuregrid_table_state",
    &["table", "state"],
    "State of each table loader that runs on this node: `loading`, `ready`, `waiting` or `refused`. The series for the \
     current state has the value 1",
);
/// The lag of a table's loader.
pub const TABLE_LAG: MetricDescriptor = gauge(
    "featuregrid_table_lag_seconds",
    &["table"],
    "Time since a table's loader was last up to date with its source. For a table that is loaded from files, the lag \
     excludes the interval between checks for new files (`check`)",
);
/// The rows of a table's last load.
pub const TABLE_LOAD_ROWS: MetricDescriptor = gauge(
    "featuregrid_table_load_rows",
    &["table", "outcome"],
    "Rows in a table's most recent load, by outcome: `loaded`, `changed`, `deleted`, `rejected` or `incomplete`. Loads \
     that found no new data are ignored",
);
pub const TABLE_STALE_ROWS: MetricDescriptor = gauge(
    "featuregrid_table_stale_rows",
    &["table"],
    "Stale table rows that are still served. A row becomes stale if its file is removed, or if a newer version of the \
     row is rejected",
);

// Derived sources, which add looked-up fields to the events of a parent source.
pub const DERIVED_RECORDS: MetricDescriptor = gauge(
    "featuregrid_derived_records",
    &["source", "outcome"],
    "Parent records that a derived source has `copied` or `refused` since it was created. All nodes report the same \
     value",
);
/// The approximate lookups of a derived source.
pub const DERIVED_MARKED_LOOKUPS: MetricDescriptor = gauge(
    "featuregrid_derived_marked_lookups",
    &["source", "mark"],
    "Approximate lookups since a derived source was created, by mark: `later`, `rounded` or `unfilled`. The count \
     includes lookups that have since been repaired",
);
pub const DERIVED_NEEDS_REPAIR: MetricDescriptor = gauge(
    "featuregrid_derived_needs_repair",
    &["source"],
    "1 while a derived source has approximate lookups that have not been repaired yet",
);
pub const DERIVED_LAG: MetricDescriptor = gauge(
    "featuregrid_derived_lag_seconds",
    &["source"],
    "How far a derived source's views on this node lag behind the parent source's topic",
);

pub const ERASURE_PENDING: MetricDescriptor =
    gauge("featuregrid_erasure_pending_seconds", &[], "Age of the oldest unfinished erasure; 0 if there is none");
pub const ERASED_RECORDS: MetricDescriptor = counter(
    "featuregrid_erased_records_total",
    &[],
    "Records that this node has erased from files in the object store",
);
pub const JANITOR_DELETED: MetricDescriptor = counter(
    "featuregrid_janitor_deleted_objects_total",
    &["kind"],
    "Old objects that this node has deleted from the object store",
);
pub const JANITOR_SWEEPS: MetricDescriptor = counter(
    "featuregrid_janitor_sweeps_total",
    &["kind", "outcome"],
    "Completed or failed cleanup sweeps for old objects. Only the node that owns the first key range runs these sweeps",
);
pub const LOCAL_LOG_DELETED: MetricDescriptor = counter(
    "featuregrid_local_log_deleted_records_total",
    &[],
    "Records deleted from the local log because they were older than node.log_keep. Applies only to a node without \
     Kafka",
);
pub const LIFETIME_LIMIT_USED: MetricDescriptor = gauge(
    "featuregrid_lifetime_limit_used_ratio",
    &["limit"],
    "Fraction of a lifetime limit that the cluster has used, by limit: erased_keys, sources or backfills",
);

// Feature health, which is computed from a sample of the served values.
pub const FEATURE_DRIFT: MetricDescriptor = gauge(
    "featuregrid_feature_drift",
    &["view", "feature"],
    "Population stability index of the values that all nodes have served in this hour and the previous one. Absent if \
     the feature has no drift score",
);
/// The share of missing values among those served in this hour and the previous one.
pub const FEATURE_MISSING: MetricDescriptor = gauge(
    "featuregrid_feature_missing_ratio",
    &["view", "feature"],
    "Fraction of served values that were null or a default, over this hour and the previous one. Absent if no values \
     were served",
);
pub const HEALTH_DROPPED: MetricDescriptor = counter(
    "featuregrid_health_dropped_total",
    &[],
    "Sampled rows that feature health monitoring dropped because its queue was full",
);

pub const ACCESS: MetricDescriptor = counter(
    "featuregrid_access_total",
    &["api", "role", "outcome"],
    "Calls by port (grpc, feast or metrics), required role (or none) and outcome. The outcome is allowed, \
     unauthenticated, denied, limited, undecided (an issuer's keys are missing) or unaudited (the audit log cannot be \
     written). Requires access.file",
);
pub const ACCESS_LIMITED: MetricDescriptor = counter(
    "featuregrid_access_limited_total",
    &["grant"],
    "Calls that exceeded a grant's limits, labeled with the grant's `to` value",
);
pub const ACCESS_KEYS_AGE: MetricDescriptor = gauge(
    "featuregrid_access_keys_age_seconds",
    &["issuer"],
    "Time since an issuer's keys were fetched, or infinity if the node has no keys. Keys are fetched every 5 minutes. \
     If the issuer is unreachable, the cached keys remain in use for 24 hours",
);
pub const ACCESS_FILE_VALID: MetricDescriptor = gauge(
    "featuregrid_access_file_valid",
    &[],
    "1 while access.file is valid; 0 while it is missing or invalid, in which case the previous rules remain in effect",
);

/// Renders all metrics as the Markdown table in the manual.
pub fn markdown() -> String {
    let row = |metric: &&MetricDescriptor| {
        let labels = metric.labels.iter().map(|label| format!("`{label}`")).collect::<Vec<_>>().join(", ");
        format!("| `{}` | {} | {labels} | {} |\n", metric.name, metric.kind.name(), metric.help)
    };
    "| metric | kind | labels | meaning |\n|---|---|---|---|\n".to_owned() + &ALL.iter().map(row).collect::<String>()
}

/// All metrics, in the order of the manual.
pub const ALL: &[&MetricDescriptor] = &[
    &EVENTS_INGESTED,
    &EVENTS_REJECTED,
    &EVENTS_LATE,
    &FIELDS_BAD,
    &FIELDS_ROUNDED,
    &FIELDS_ABSENT,
    &DEAD_LETTERS_WRITTEN,
    &DEAD_LETTER_ENTRIES,
    &VIEW_ROWS,
    &VIEW_CPU,
    &EVENT_TO_FEATURE,
    &STAGE,
    &READ,
    &READS_REFUSED,
    &READS_IN_FLIGHT,
    &REPLY_BYTES,
    &PUSH,
    &HTTP_EVENT_REQUESTS,
    &HTTP_EVENTS,
    &REQUESTS,
    &FEATURE_STATUS,
    &FEATURE_FRESHNESS,
    &CONSUMER_LAG,
    &PARTITIONS_HALTED,
    &SCHEMAS,
    &OBSTACLE,
    &TASK_FAILURES,
    &BACKPRESSURE,
    &CONSUMPTION_PAUSED,
    &STATE_BYTES,
    &MEMORY_BUDGET,
    &MEMORY,
    &MEMORY_LIMIT,
    &MEMORY_NEEDED,
    &ACTORS,
    &MEMBERS,
    &PARTITIONS,
    &RANGES,
    &RANGE_MOVES,
    &MOVE_PAUSE,
    &EFFECTS_REFUSED,
    &FEED_EVENTS,
    &RANGE_EPOCH,
    &LEASE_VALID,
    &LEASE_ASKED,
    &LOG_UNVERIFIED,
    &RELOADED,
    &SCANNED_EVICTED,
    &MERGED_TILES,
    &UNMATCHED_RETRACTIONS,
    &PARTITION_COPIES,
    &CONTROL_INDEX,
    &STORE_REQUESTS,
    &STORE_BYTES,
    &STORE_BILLED,
    &PARTS_READ,
    &PARTS_KEPT,
    &SNAPSHOT_AGE,
    &SNAPSHOTS,
    &SNAPSHOT_TIME,
    &SNAPSHOT_BYTES,
    &SNAPSHOT_DEBT,
    &HISTORY_EVENTS,
    &HISTORY_BYTES,
    &HISTORY_LAG,
    &HISTORY_MISSING,
    &SNAPSHOT_DEBT_MAX,
    &SNAPSHOT_ALARM,
    &STALENESS,
    &RECOVERY_RECORDS,
    &RECOVERY_TIME,
    &CLOCK_OFFSET,
    &BACKFILL_RUNNING,
    &BACKFILL_RECORDS,
    &SINK_RECORDS,
    &SINK_LAG,
    &SINK_BUFFER,
    &SINK_REQUEST,
    &SINK_RETRIES,
    &SINK_STOPPED,
    &SINK_HOLDS_INGEST,
    &MODEL,
    &TABLE_STATE,
    &TABLE_LAG,
    &TABLE_LOAD_ROWS,
    &TABLE_STALE_ROWS,
    &DERIVED_RECORDS,
    &DERIVED_MARKED_LOOKUPS,
    &DERIVED_NEEDS_REPAIR,
    &DERIVED_LAG,
    &ERASURE_PENDING,
    &ERASED_RECORDS,
    &JANITOR_DELETED,
    &JANITOR_SWEEPS,
    &FEATURE_DRIFT,
    &FEATURE_MISSING,
    &HEALTH_DROPPED,
    &ACCESS,
    &ACCESS_LIMITED,
    &ACCESS_KEYS_AGE,
    &ACCESS_FILE_VALID,
    &LOCAL_LOG_DELETED,
    &LIFETIME_LIMIT_USED,
    &ACCOUNTING_HOLDS,
    &START_TIME,
    &BUILD_INFO,
];

/// The values of the label `state` of [`MEMBERS`].
pub const MEMBER_STATES: [&str; 4] = ["alive", "leaving", "suspect", "down"];

#[cfg(test)]
mod tests;

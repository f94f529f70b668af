//! Fixed bounds, intervals and timeouts, each with its reason.
//!
//! docs/concepts/glossary.md defines all terms. The most frequent ones are:
//!
//! - A row is what one event contributes to one view. A frame is a batch of rows, which the log reader of a partition
//!   sends to the nodes that subscribe to it.
//! - A measure is an aggregated value with its filter. A tile aggregates one slice of time, whose length is the hop.
//! - A ladder arranges tiles in levels from fine to coarse. A page is the state of one entity in one ladder.
//! - A range is a part of the key space, and a shard runs several ranges on one node. The manifest of a range names its
//!   owner and the parts of its snapshot: one base, and deltas.
//! - A control entry is one change of the definitions.
//! - A lease is a node's time-limited right to own ranges. The holder renews it either by rewriting it in the object
//!   store, or by reading it and finding it unchanged. A successor is a node that takes over the holder's ranges.
//! - A transfer moves a range from its source to a target.
//!
//! A trace, such as T16, is a failure scenario in docs/internals/protocols.md.

use crate::time::Span;

/// Longest value of one join key, bytes: keys are copied into every row, so they stay small.
pub const KEY_PART_BYTES_MAX: usize = 1024;
/// Largest record payload that is decoded, bytes: Kafka's usual `message.max.bytes` with room for 10 MB topics.
pub const RECORD_BYTES_MAX: usize = 10 << 20;
/// Rows of one record of a source with `explode`. A record is never split over frames, so a read waits for all its
/// rows: about 2 ms per view.
pub const RECORD_ROWS_MAX: usize = 1024;
/// Total size of the rows of one exploded record, over all views. A frame must still fit into a message between nodes
/// ([`OBJECT_BYTES_MAX`]) after these rows are added.
pub const RECORD_ROW_BYTES_MAX: usize = 3 << 20;
/// Measures of one view: a row's presence bits are one word.
pub const MEASURES_PER_VIEW_MAX: usize = 64;
/// Views of one project. A row stores its view index in 16 bits.
pub const VIEWS_MAX: usize = 1024;
/// Keys of one erasure, which must fit into a control entry.
pub const ERASURE_KEYS_MAX: usize = 10_000;
/// Keys of all erasures of a cluster. Every node holds their digests in memory.
pub const ERASED_KEYS_MAX: usize = 1_000_000;
/// Joins of one joined view.
pub const JOINS_MAX: usize = 16;

/// The packed values of one row of a table.
pub const TABLE_ROW_BYTES_MAX: usize = 64 << 10;
/// One text in a row of a table.
pub const TABLE_TEXT_BYTES_MAX: usize = 4 << 10;
/// The numbers of a vector.
pub const VECTOR_NUMBERS_MAX: u16 = 4096;
/// Size of the vectors and lists in one reply. A vector element counts as four bytes, and a list item as eight plus its
/// text.
pub const REPLY_VECTOR_BYTES_MAX: usize = 32 << 20;
/// The files of one table. Each segment of its log lists them.
pub const TABLE_FILES_MAX: usize = 10_000;
/// Versions that a table retains of one row, up to the time of its newest load.
pub const ROW_VERSIONS_MAX: usize = 64;
/// Key, payload and headers of a record in a source with `row_key`.
pub const ROW_RECORD_BYTES_MAX: usize = 64 << 10;
/// Versions of one row with a future timestamp: three weeks of quarter hours. Each read must skip them.
pub const ROW_VERSIONS_AHEAD_MAX: usize = 2048;
/// Size of the records at which a segment of a table log is closed.
pub const SEGMENT_BYTES: usize = 8 << 20;
/// Size of the rows at which a frame is closed. Rows of tables and sequences can be large (traces T16 and Q6).
pub const FRAME_BYTES: usize = 256 << 10;

/// Sources of one project: each has its own log client and its own event-time clock.
pub const SOURCES_MAX: usize = 64;
/// Sources and tables in the life of a cluster. Each stays in every later plan, and its partitions in every snapshot.
pub const SOURCES_EVER_MAX: usize = 256;
/// All source ids are below this. Every second block of [`SOURCES_MAX`] ids is reserved for backfills.
pub const SOURCE_IDS_END: usize = 2 * SOURCES_EVER_MAX - SOURCES_MAX;
/// Lookups of a derived source. Each is a read for every event.
pub const LOOKUPS_MAX: usize = 16;
/// Length of a chain of lookups in which each supplies the key of the next.
pub const LOOKUP_ROUNDS_MAX: usize = 4;
/// The longest `wait` of a lookup, by which a miss delays its partition.
pub const LOOKUP_WAIT_MAX: Span = Span::seconds(600);
/// The looked-up values of one record.
pub const LOOKUP_BYTES_MAX: usize = 1 << 20;

/// Levels of one ladder: each is a pass boundary of every read.
pub const LEVELS_MAX: usize = 16;
/// Tiles of one ladder, over all levels. A read of the longest window scans them all.
pub const TILES_MAX: usize = 4096;
/// Worst-case size of an entity in one view, computed from the plan. A page is copied when it outgrows its slot, and
/// the hot keys of all views must fit in memory together.
pub const ENTITY_BYTES_MAX: u64 = 32 << 20;
/// The same for a view without join keys, which has only one entity. It has room for 4,096 categories in an hour.
pub const ONLY_ENTITY_BYTES_MAX: u64 = 128 << 20;
/// Longest stored text value, unless `max_text_bytes` is set; it is copied into every tile that counts it. A longer text
/// is a bad value, and results get the flag `inexact_input`.
pub const TEXT_BYTES_MAX: usize = 128;
/// The highest `max_text_bytes`. A restore takes a text that is longer than a packed record for damage.
pub const TEXT_BYTES_DECLARED_MAX: usize = 2048;
/// Items of one list. The list of an aggregate is stored in every tile.
pub const LIST_ITEMS_MAX: u16 = 1024;
/// Items of one list below format level 4.
pub const SHORT_LIST_ITEMS_MAX: u16 = 64;
/// Items of a declared list without `max`, and parts of a text that is split.
pub const LIST_ITEMS_DEFAULT: u16 = 256;
/// Fields of one record in a list.
pub const SEQUENCE_FIELDS_MAX: usize = 16;
/// Distinct values that a tile counts exactly. This many values are as large as the sketch that replaces them.
pub const DISTINCT_EXACT_MAX: usize = 128;
/// The highest `exact_up_to` of a distinct count: 512 KiB in a tile.
pub const DISTINCT_DECLARED_MAX: u32 = 1 << 16;
/// Distinct numbers or buckets per tile for percentiles: 4 KiB, with an error of at most 1/64 if the numbers are within
/// a factor of 16.
pub const BUCKETS_MAX: usize = 256;
/// Categories that a tile counts individually; sized for categorical model inputs.
pub const CATEGORIES_MAX: usize = 64;
/// The highest `exact_up_to` of frequencies, which are sorted at each read.
pub const CATEGORIES_DECLARED_MAX: u16 = 4096;
/// Rows stored per tile of an exact window, and allowed in the hop that contains its tail edge. A few KiB; ten times
/// what a busy user or card produces in a hop of minutes.
pub const EXACT_ROWS_MAX: usize = 256;
/// The length of a caller's id in a decision log, which is enough for several UUIDs.
pub const DECISION_ID_BYTES_MAX: usize = 128;
/// Raw rows an entity keeps before they become tiles: enough for the usual read to be exact, few enough to scan.
pub const RAW_ROWS_MAX: usize = 64;
/// How far behind the newest event time rows stay raw.
pub const SLACK_EXACT: Span = Span::seconds(10);
/// An evaluation time that cannot be resolved exactly within tiles is rounded down to a multiple of this.
pub const EVALUATION_TIME_STEP: Span = Span::seconds(5);

/// Rows of one frame: large enough that per-frame costs vanish, small enough that a read waits < 1 ms for it.
pub const FRAME_ROWS_MAX: usize = 512;
/// Records one frame may cover, so that intervals without rows still end.
pub const FRAME_RECORDS_MAX: u64 = 4096;
/// Decoded chunks that a log reader buffers per partition for lagging subscribers. Older intervals are re-read from the
/// log.
pub const RING_CHUNKS_MAX: usize = 256;
/// Frames in flight to one subscriber of one partition before it is switched to replay.
pub const FRAME_CREDITS: usize = 8;
/// An event id is remembered for at most this many offsets of its partition; otherwise ids would accumulate while event
/// time does not advance. At 10 000 records per second this is seven minutes, longer than producers retry (two by
/// default), and at most 0.4 GB per view and partition ([`ID_BYTES_MAX`] each). It defines what a duplicate is, so
/// changing it changes the semantics of state.
pub const ID_OFFSETS_MAX: u64 = 1 << 22;
/// Maximum memory per remembered event id, including its index entry and spare capacity.
pub const ID_BYTES_MAX: u64 = 100;

/// Row batches in flight to one shard: bounds its mailbox and the time a read waits.
pub const SHARD_ROW_BATCHES_MAX: usize = 4;
/// Rows at which a batch goes to its shard: they outweigh the cost of waking it, and delay a read by about 0.1 ms.
pub const SHARD_BATCH_ROWS_MAX: usize = 256;
/// Bytes at which a batch goes to its shard. Matters for rows with long texts.
pub const SHARD_BATCH_BYTES_MAX: usize = 256 << 10;
/// Frames at which a batch goes to its shard, not counting frames that were merged into others.
pub const SHARD_BATCH_FRAMES_MAX: usize = 64;
/// Read batches in flight to one shard. Other queries have a separate limit of the same size.
pub const SHARD_READ_BATCHES_MAX: usize = 64;

/// How often a log reader sends an empty frame while it waits for an acknowledgement. It reveals a lost frame.
pub const IDLE_FRAME_EVERY: Span = Span::millis(100);
/// An up-to-date subscription gets an empty frame after this long, to show that both sides still exist.
pub const KEEPALIVE_EVERY: Span = Span::seconds(5);
/// Minimum interval between two NACKs (reports of a lost frame) for the ranges that share a subscription. After a gap,
/// every frame in flight arrives out of order, and each NACK would resend all of them.
pub const NACK_EVERY: Span = Span::millis(50);
/// A receiver resubscribes after waiting this long for a frame: three idle frames were lost, or the log reader
/// restarted and lost the subscription.
pub const RESUBSCRIBE_AFTER: Span = Span::millis(300);
/// After a mismatch with a log reader, further mismatches are ignored for this long, since its frames may be in flight.
pub const MISMATCH_EVERY: Span = Span::millis(300);
/// A subscription is dropped after waiting this long for a reply (30 idle frames). A live subscriber
/// resubscribes.
pub const SUBSCRIPTION_TIMEOUT: Span = Span::seconds(3);
/// Subscriptions of one partition: 16 nodes with 256 ranges each, all at different offsets.
pub const SUBSCRIPTIONS_MAX: usize = 4096;
/// Concurrent replays of one partition, each with its own consumer. Further replays are queued.
pub const REPLAYS_MAX: usize = 16;
/// A subscription shares another one's replay if that is at most this many offsets behind it. Decoding them takes about
/// as long as starting a consumer.
pub const REPLAY_SHARING_OFFSETS_MAX: u64 = 64 * FRAME_RECORDS_MAX;
/// When a range that is catching up joins the ranges that are already fed, how long the leading side waits for the
/// lagging side. The limit keeps a stuck side from blocking the other.
pub const JOIN_HOLD_MAX: Span = Span::millis(500);
/// After that wait timed out, the leading side runs for this long before it waits again.
pub const JOIN_HOLD_BACKOFF: Span = Span::seconds(1);

/// A lease holder trusts its lease this long after a successful renewal was sent.
pub const LEASE_HOLDER: Span = Span::seconds(2);
/// A successor waits this long after the last change of the lease it saw (protocol C, rule 1; trace C8).
pub const LEASE_SUCCESSOR: Span = Span::seconds(3);
/// A holder renews this often.
pub const LEASE_RENEW_EVERY: Span = Span::millis(500);
/// Maximum size of the idle-range offsets in a lease. Every renewal transfers them, so at most 0.5 MB/s. This
/// fits 2000 partitions with a few views; beyond that, idle ranges write their manifests like other ranges.
pub const NODE_RECORD_BYTES_MAX: usize = 256 << 10;
/// How long a prepared control entry may pause ingest before any node may abort it.
pub const HOLD_MAX: Span = Span::seconds(2);
/// How long a previous owner replies with a redirect hint after a transfer.
pub const MOVED_HINT: Span = Span::seconds(10);
/// After this timeout, the outcome of a store request is unknown. It is below half of [`LEASE_HOLDER`], so that one
/// lost renewal does not lose the lease.
pub const STORE_DEADLINE: Span = Span::millis(900);
/// The timeout for a request for a data object, including its retries. Large transfers get more time.
pub const PART_DEADLINE: Span = Span::seconds(60);
/// Delay before retrying a store request that was rejected or has an unknown outcome. Allows a few attempts per lease
/// period without overloading a degraded store.
pub const STORE_RETRY_AFTER: Span = Span::millis(100);
/// Concurrent store reads per state machine: enough to hide latency, few enough to avoid throttling.
pub const STORE_READS_MAX: usize = 32;

/// Poll interval for a pending decision; small compared with [`HOLD_MAX`].
pub const CONTROL_POLL_EVERY: Span = Span::millis(200);
/// Poll interval for the next control entry. Its coordinator announces it, so the poll matters only if that message is
/// lost. It leaves half of [`HOLD_MAX`] for the report.
pub const CONTROL_WATCH_EVERY: Span = Span::seconds(1);
/// A paused node resends its report this often, because messages can be lost.
pub const REPORT_EVERY: Span = Span::millis(200);
/// Delay before an aborted proposal is retried under the next index, so that a takeover can make progress.
pub const PROPOSE_RETRY_AFTER: Span = Span::seconds(1);
/// Poll interval for the manifests of ranges that a node should own, and for the leases that it waits for.
pub const RECONCILE_EVERY: Span = Span::millis(500);
/// Ranges that a node claims, or brings to a new index, at a time. Thousands would time out together, again and again.
pub const RECONCILING_RANGES_MAX: usize = 256;

/// Placement must be stable for this long before replicas are added or dropped, so that a flapping node moves no state.
pub const PLACEMENT_SETTLED_AFTER: Span = Span::seconds(1);
/// Delay after a failed restore of a replica.
pub const RESTORE_RETRY_AFTER: Span = Span::seconds(5);
/// Delay after the final snapshot of a transfer failed, usually because another scan of the range was running.
pub const CUT_RETRY_AFTER: Span = Span::millis(5);
/// Transfers take their final snapshots one at a time, but wait at most this long from the start of the previous one.
/// Concurrent snapshots would delay one another while their ranges have no owner.
pub const CUT_SPACING: Span = Span::millis(40);
/// Resend interval of the source of a transfer.
pub const MOVE_RESEND_EVERY: Span = Span::millis(200);
/// A transfer is abandoned if the target has not caught up after this long. Restoring tens of GB takes minutes.
pub const MOVE_CATCH_UP_MAX: Span = Span::seconds(600);
/// Lag (offsets, summed over partitions) at which a transfer target counts as caught up. The target applies the rest
/// while the final snapshot (the cut) is committed.
pub const MOVE_LAG_MAX: u64 = 1000;
/// A transfer is cancelled if its final snapshot is not uploaded after this long.
pub const MOVE_CUT_MAX: Span = Span::seconds(5);
/// After a release, the previous owner reclaims the range if the target does not respond for this long.
pub const MOVE_RECLAIM_AFTER: Span = Span::seconds(5);
/// How often a node re-evaluates placement from the current membership.
pub const REBALANCE_EVERY: Span = Span::millis(200);
/// A node that disappears unannounced gets its ranges back if it returns within this time, so that a restart moves no
/// state.
pub const ABSENCE_GRACE: Span = Span::seconds(75);
/// Rebalancing starts when membership has been stable for this long.
pub const MEMBERSHIP_STABLE_AFTER: Span = Span::seconds(2);
/// Concurrent outgoing transfers per node during rebalancing.
pub const MOVES_MAX: usize = 4;
/// Concurrent outgoing transfers of a leaving node, which can spend all its capacity on them.
pub const LEAVE_MOVES_MAX: usize = 32;
/// After this long without a live owner, a range is claimed by its successor regardless of placement. A takeover takes
/// five seconds, and nodes that started at different times may disagree on placement until then.
pub const ORPHANED_AFTER: Span = Span::seconds(7);
/// An owner that does not appear in the membership is considered dead after this long.
pub const UNKNOWN_OWNER_TIMEOUT: Span = Span::seconds(2);
/// A lease that is renewed by rewriting is ended by another node only after this long without a change: two missed
/// renewals of [`LEASE_RENEW_EVERY`]. A node that is merely unreachable for some peers keeps its lease.
///
/// Renewals by reading leave no trace, so a successor asks the holder, through the lease, whether it is alive. For such
/// a lease, this is the pause before the successor asks again.
pub const LEASE_STALE_AFTER: Span = Span::millis(1200);

/// Largest manifest, lease or control entry. Prevents large allocations from a corrupt length.
pub const OBJECT_BYTES_MAX: usize = 4 << 20;
/// Largest read message between nodes. Reads are usually split into far smaller messages, but the lists of one entity
/// cannot be split, because they must come from one state.
pub const READ_MESSAGE_BYTES_MAX: usize = 2 * REPLY_VECTOR_BYTES_MAX;
/// The ranges of a cluster.
pub const RANGES_MAX: u32 = 1 << 14;
/// With a larger snapshot, `status` advises a split.
pub const SNAPSHOT_BYTES_ADVISED: u64 = 256 << 20;
/// Words of pages in one slice of a snapshot or of a restore. Delays queued rows and reads by about 0.1 ms.
pub const SLICE_WORDS: usize = 1 << 10;
/// Evicted entities loaded in one batch; takes about as long as a snapshot slice.
pub const RELOAD_BATCH_MAX: usize = 64;
/// Minimum size of an eviction batch when a shard exceeds its memory share. Amortizes the cost of the write.
pub const EVICTED_BYTES_MIN: usize = 256 << 10;
/// Ranges of a node that are snapshotted concurrently. Bounds page copies and uploads in flight.
pub const SNAPSHOT_SCANS_MAX: usize = 4;
/// Records after which a range is snapshotted early: half a minute of replay on two cores.
pub const SNAPSHOT_RECORDS: u64 = 5_000_000;
/// Total size of a node's encoded parts that wait for upload. Fits one part of [`PART_BYTES_MAX`], or all concurrent
/// snapshots at the usual tens of megabytes per range.
pub const PENDING_UPLOAD_BYTES_MAX: usize = PART_BYTES_MAX;
/// Delay before a failed snapshot is retried, unless the snapshot interval is shorter.
pub const SNAPSHOT_RETRY_AFTER: Span = Span::seconds(1);
/// Minimum age, by the store's clock, of an unreferenced part before it is deleted; longer than any restore.
pub const GARBAGE_AGE: Span = Span::seconds(3600);
/// Garbage collection interval. Listing costs one request per thousand parts.
pub const GARBAGE_EVERY: Span = Span::seconds(600);
/// Read size when verifying a part, unless a block is larger: few requests for a typical part, little memory for the
/// largest.
pub const VERIFY_BYTES: u64 = 8 << 20;
/// Ranges verified concurrently, to hide the store's latency.
pub const VERIFY_RANGES_MAX: usize = 8;

/// Shortest poll interval for the log's end offsets and identity, and thus the finest resolution of staleness.
pub const LOG_POLL_INTERVAL_MIN: Span = Span::millis(50);
/// The work of a poll grows with the partitions, and so does its interval, by this much for each.
pub const LOG_POLL_INTERVAL_PER_PARTITION: Span = Span::millis(2);
/// Longest poll interval while the log answers.
pub const LOG_POLL_INTERVAL_MAX: Span = Span::millis(250);
/// Retained samples of end offsets. Older ones are thinned out, so that they cover days.
pub const LOG_END_SAMPLES_MAX: usize = 64;

/// Deltas of a range before a new base is written. Each costs one more read on restore.
pub const DELTAS_MAX: usize = 16;
/// Uncompressed size of a block, unless one entity is larger. Small enough for reading single entities, large enough
/// for zstd to find repetitions.
pub const BLOCK_BYTES: usize = 64 << 10;
/// Maximum size of a block with one entity: its pages of several views, each at most [`ENTITY_BYTES_MAX`]. Larger
/// lengths are rejected before allocation.
pub const PAGE_RECORD_BYTES_MAX: u64 = 256 << 20;
/// Maximum uncompressed size of a part's head. It is mostly the range's share of [`ID_OFFSETS_MAX`] event ids.
pub const HEAD_BYTES_MAX: u64 = 512 << 20;
/// Largest data object (base, delta, event history); a larger snapshot needs several. Fits a signed 32-bit length.
pub const PART_BYTES_MAX: usize = 1 << 30;
/// Samples of a partition's visible offset retained for the event history: 1 MiB, or 1.75 hours at one per 100 ms. A
/// writer that lags further gets less precise times.
pub const VISIBILITY_SAMPLES_MAX: usize = 1 << 16;
/// Size of an event history file, which is buffered and read as a whole.
pub const HISTORY_FILE_BYTES: usize = 64 << 20;

/// Largest file of definitions or settings, bytes.
pub const DEFINITIONS_BYTES_MAX: usize = 1 << 20;
/// Bytes of `description` and of `deprecated`.
pub const DESCRIPTION_BYTES_MAX: usize = 4096;
/// Bytes of an owner, and of the name and the value of a tag.
pub const LABEL_BYTES_MAX: usize = 128;
/// Tags of one object or feature.
pub const TAGS_MAX: usize = 32;
/// Nesting depth of a definitions file. A window is at depth six; the limit bounds recursion.
pub const DEFINITIONS_DEPTH_MAX: usize = 16;
/// Errors listed for one definitions file.
pub const DEFINITION_ERRORS_MAX: usize = 100;
/// Longest name in definitions. Names are repeated in every reply.
pub const NAME_CHARS_MAX: usize = 128;
/// Join keys of one entity: with parts of [`KEY_PART_BYTES_MAX`] a row's key length still fits 16 bits.
pub const JOIN_KEYS_MAX: usize = 8;
/// Values in a list of `nulls`.
pub const NULLS_MAX: usize = 32;
/// Fields of one source: each is looked for in every record.
pub const FIELDS_MAX: usize = 1024;
/// Steps of the path of one field.
pub const PATH_STEPS_MAX: usize = 32;

/// Length of an expression. At this size the recursive parser uses less than half of a 2 MiB stack.
pub const EXPRESSION_BYTES_MAX: usize = 2048;
/// Length of an expression with its lists of literals, which the parser reads without recursion.
pub const EXPRESSION_WITH_LISTS_BYTES_MAX: usize = 128 << 10;
/// Literals in the lists after `in`, which are searched and so do not count as parts of their expression.
pub const EXPRESSION_LITERALS_MAX: usize = 4096;
/// Nesting depth of an expression, which is traversed recursively.
pub const EXPRESSION_DEPTH_MAX: usize = 64;
/// Values and operations of one expression: it runs for every record, or at every read.
pub const EXPRESSION_PARTS_MAX: usize = 256;
/// Steps of a derived feature in the worst case: two lists of the default length can be compared item by item.
pub const EXPRESSION_STEPS_MAX: u64 = 1 << 17;
/// Worst-case steps of an expression that runs for every event.
pub const EVENT_STEPS_MAX: u64 = 1 << 12;
/// Steps that a read may take in one shard, which applies no rows meanwhile, and again in its joined views.
pub const READ_STEPS_MAX: u64 = 1 << 25;
/// Length of a text that is split, replaced in, or computed for a list or a feature view. Stops repeated doubling.
pub const COMPUTED_TEXT_BYTES_MAX: usize = 4 << 10;
/// A compiled regular expression, bytes: a few hundred times the usual one.
pub const PATTERN_BYTES_MAX: usize = 1 << 20;

/// Results of one view; a read returns all of them.
pub const FEATURES_PER_VIEW_MAX: usize = 1024;
/// Request values that one view declares: a request of a model has tens of columns.
pub const REQUEST_VALUES_PER_VIEW_MAX: usize = 256;
/// Request values of one read (columns times entities). The items of its lists have the same limit separately. With
/// [`READ_ENTITIES_MAX`] entities this allows 64 columns, which need 10 MB for each view that declares all of them.
pub const REQUEST_VALUES_MAX: usize = 1 << 18;
/// Keys, names and texts of one read, counted before it is decoded. It is above what the other limits allow together.
pub const REQUEST_PARTS_MAX: usize = 2 * REQUEST_VALUES_MAX;
/// Length of a text request value. Each is copied and scanned during a read; literals in expressions are shorter.
pub const REQUEST_TEXT_BYTES_MAX: usize = 4096;
/// Total size of the texts in the request values of one read; gRPC's usual message limit.
pub const REQUEST_BYTES_MAX: usize = 4 << 20;
/// Entries of one feature service: a model with more inputs names whole views.
pub const SERVICE_ENTRIES_MAX: usize = 4096;
/// Windows of one series: a year of days.
pub const SERIES_WINDOWS_MAX: i64 = 366;
/// Ladders of one view: each keeps a page of its own per entity, and a read visits all.
pub const LADDERS_PER_VIEW_MAX: usize = 8;
/// Half-lives that a decayed feature covers, including the current one. Older rows weigh less than 2^-47. A square (up
/// to 2^126) times a weight (below 2^25), doubled for 47 periods, is below 2^198, so sums of squares stay below 2^255
/// for 2^57 rows.
pub const DECAY_PERIODS_MAX: i64 = 48;
/// Longest duration in definitions: 100 years, so that sums of timestamps and spans fit an i64.
pub const DURATION_MAX: Span = Span::seconds(36_500 * 86_400);
/// Restarts of a supervised actor per incarnation. A record that crashes an actor does so at every replay, so more
/// restarts would only hide the problem.
pub const CHILD_RESTARTS_MAX: u32 = 5;

/// Entities of one read: with thirty features each, a reply of a few megabytes.
pub const READ_ENTITIES_MAX: usize = 4096;
/// Features of one read, with those of whole views and with repetitions.
pub const READ_FEATURES_MAX: usize = 1 << 16;
/// One gRPC request, bytes: room for a push of the largest record, with its key and headers, and for a file of an
/// import.
pub const GRPC_REQUEST_BYTES_MAX: usize = 16 << 20;
/// Events in one `PushMany`. Checking them takes a few dozen milliseconds.
pub const PUSHED_EVENTS_MAX: usize = 8192;
/// Body of one request to Feast's HTTP API, bytes: [`READ_ENTITIES_MAX`] keys of [`KEY_PART_BYTES_MAX`].
pub const FEAST_BODY_BYTES_MAX: usize = 4 << 20;
/// Values (entities times features) of one reply of Feast's HTTP API: each takes about 50 bytes of JSON, so 13 MB.
pub const FEAST_VALUES_MAX: usize = 1 << 18;
/// Timeout of a request to Feast's HTTP API, from its headers to the reply, including queueing and reading the body.
pub const FEAST_REQUEST_TIME_MAX: Span = Span::seconds(5);
/// Longest line of a file: the largest payload with each byte escaped as six characters, plus metadata.
pub const FILE_LINE_BYTES_MAX: usize = 7 * RECORD_BYTES_MAX;

/// Length of the delimiter of a CSV source.
pub const CSV_DELIMITER_BYTES_MAX: usize = 8;
/// Nesting of an Avro or Protobuf record, and of the text of a Protobuf schema.
pub const RECORD_DEPTH_MAX: usize = 64;
/// Parsed schemas in the cache of a node or a decoder.
pub const SCHEMAS_CACHED_MAX: usize = 1024;
/// Direct and indirect references of a schema.
pub const SCHEMA_REFERENCES_MAX: usize = 128;
/// The age of a record below which "not found" may come from a lagging replica of the registry.
pub const SCHEMA_PATIENCE: Span = Span::seconds(5);
/// The pause after a failed attempt to look up a schema.
pub const SCHEMA_RETRY_AFTER: Span = Span::millis(500);

/// Sinks of a project.
pub const SINKS_MAX: usize = 64;
/// Event fields that a sink lists.
pub const SINK_FIELDS_MAX: usize = 64;
/// Headers that the definitions add to the requests of a sink.
pub const SINK_HEADERS_MAX: usize = 64;
/// Expressions in the `body` of a sink: each runs for every record.
pub const SINK_BODY_VALUES_MAX: usize = 1024;
/// Size of an event field in a sink. A longer field makes the record a dead letter.
pub const SINK_FIELD_BYTES_MAX: usize = REQUEST_TEXT_BYTES_MAX;
/// The same below format level 5.
pub const SINK_FIELD_BYTES_LEVEL_FOUR_MAX: usize = 1024;
/// An encoded record of a sink, and an answer of a model or an HTTP destination.
pub const SINK_RECORD_BYTES_MAX: usize = 1 << 20;
/// A frame ends when the fields of its trigger rows have this size, and cannot exceed twice as much.
pub const TRIGGER_BYTES_MAX: usize = 256 << 10;

/// When a backfill is within this many offsets of live ingestion, a range buffers the live rows for it. A backfill
/// covers the distance in a fraction of a second, and the rows take a few megabytes per partition and view.
pub const BACKFILL_TAIL_OFFSETS_MAX: u64 = 1 << 16;

/// Offsets of a topic that a backfill reads before it turns to the next partition.
pub const BACKFILL_TURN_OFFSETS_MAX: u64 = 1 << 18;

/// Uncompressed size at which a file of an import ends. With one more record, it fits into a request.
pub const IMPORT_FILE_BYTES: usize = 4 << 20;

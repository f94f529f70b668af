//! The keys of all objects in the store. Paths are defined only here.
//!
//! The list below uses these terms:
//!
//! - The *control log* is the numbered list of changes to the cluster. A *decision* activates or aborts an entry.
//! - An *incarnation* is one run of a node's process, and its *lease* is its time-limited right to write.
//! - A *range* is a share of the key hashes. A *manifest* names the range's owner and the *parts* of its snapshot.
//! - A *derived source* adds looked-up fields to events, and a *fill* computes those lookups for past events.
//!
//! ```text
//! control/00000000000000000007            entry 7 of the control log
//! control/00000000000000000007.decision   its decision
//! begin/0001048577                        start offset of a partition that no control entry lists
//! begin/history                           the oldest file that the event history of each partition must have
//! topic/payments                          id of the topic when it was first read
//! ends/log                                log end offsets over time, for the staleness of restored state
//! ends/first                              log end offsets at the first start, if the topics had records
//! ends/history                            how far the event history is complete
//! ends/compaction                         how far the files of the event history are merged
//! schema/7                                the schema with the id 7
//! schema/7@5f1c09a2d4e3b876               the same for one topic, if `schema/7` belongs to another
//! schema-use/00002/7                       empty; source 2 has used that schema
//! lease/0000000002/00000000000000000005   lease of incarnation 5 of node 2
//! node/0000000002                         the name of node 2
//! manifest/1f/8                           manifest of the range 0x1f of 2^8
//! part/1f/8/9c0f8e2a41d3b576              immutable data of a range, with a random name
//! bookmark/0000000003                     end of the event history of a partition
//! sink-resend/cache                       the ranges that the latest resend of this sink has yet to send
//! sink-position/0000000002                positions of sinks, as far as node 2 has written or read them
//! sink-dead/scores/NAME                   dead letters of a sink
//! sinks/served/day=2026-12-18/NAME.parquet   records of a sink
//! history/source=payments/day=2026-12-18/00003-00000000000000012345.parquet   accepted events of a partition
//! import/source=payments/5f1c09a2d4e3b876/00000000000000012345   imported rows; `index` lists these files
//! health/0000499536/0000000002-00000000000000000005   what incarnation 5 of node 2 has served in that hour since 1970
//! health/reference                        what served values are compared with
//! usage/reads                             when features were last read
//! table/00002/00000000000000012345        the segment of the table log of source 2 that begins at this offset
//! derived/00003/0000001/00000000000000012345   the same for partition 1 of the derived source 3
//! derived/00003/bundles/0000000002/00000000000000000007   bundle 7 in lane 2: segments of several partitions
//! lookups/enriched/5f1c09a2d4e3b876       lookups that a fill has computed
//! lookups/enriched/fill-00000000000000000007   lists the lookup blocks that are valid after the fill of entry 7
//! erasure/progress                        the last erasure that is complete in snapshots and objects
//! erasure/node/0000000002                 the same for the replicas and the data folder of node 2
//! copy/record                             in a copy of a store: whether it is complete
//! copy/restores                           when the cluster was started from a copy
//! replayed/0000000003/00000000000000000012   which dead letters in block 12 of a partition were replayed
//! ```
//! Numbers are zero-padded, so listings are in numeric order.

use std::fmt;

use featuregrid_protocol::bundle::{BundleId, LaneId};
use featuregrid_protocol::derived::BlockId;
use featuregrid_protocol::history::{HistoryFileName, UtcDay};
use featuregrid_protocol::ids::{ControlIndex, Incarnation, NodeId, Nonce, Offset, PartitionId, SourceId};
use featuregrid_protocol::import::ImportId;
use featuregrid_protocol::limits::{PART_DEADLINE, STORE_DEADLINE};
use featuregrid_protocol::manifest::{Manifest, SnapshotPart};
use featuregrid_protocol::range::RangeId;
use featuregrid_protocol::schema::SchemaId;
use featuregrid_protocol::time::Span;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ObjectKey {
    /// An entry of the control log.
    Control(ControlIndex),
    /// The decision of a control entry.
    Decision(ControlIndex),
    /// The start offset of a partition.
    StartOffset(PartitionId),
    /// The id of a topic when it was first read.
    Topic(String),
    /// Log end offsets over time.
    LogEnds,
    /// How far the event history is complete.
    HistoryCoverage,
    /// Where the event history of each partition begins.
    HistoryStarts,
    /// How far the files of the event history are merged.
    HistoryCompaction,
    /// Log end offsets at the first start of the cluster.
    FirstBacklog,
    /// The schema with this id.
    Schema(SchemaId),
    /// The schema with this id in one topic, which is identified by the hash of its name.
    TopicSchema(SchemaId, u64),
    /// Marks the first use of a schema by a source.
    SchemaUse(SourceId, SchemaId),
    /// The lease of one incarnation.
    Lease(Incarnation),
    /// The owner and durable state of a range.
    Manifest(RangeId),
    /// Data of a range that its manifest refers to by this name.
    Part(RangeId, String),
    /// Where the event history of a partition ends.
    Bookmark(PartitionId),
    /// Accepted events of a partition.
    History(HistoryFileName),
    SinkPositions(NodeId),
    /// The latest resend of a sink.
    SinkResend(String),
    /// Dead letters of a sink: the sink's name, and an object name that begins with the time.
    SinkDeadLetters(String, String),
    /// An output file of a sink: the sink's name, and the path in its folder.
    SinkFile(String, String),
    /// An object of an import into the named source: the file that begins with this row, or the index for `None`.
    Import(String, ImportId, Option<Offset>),
    /// The segment of a table log that begins at this offset.
    Segment(SourceId, Offset),
    /// The segment that begins at this offset in a partition of a derived source.
    DerivedSegment(PartitionId, Offset),
    /// Segments of several partitions of a derived source.
    Bundle(SourceId, BundleId),
    /// A block of lookup results for past events of the named derived source.
    LookupBlock(String, BlockId),
    /// The index of the named source's lookup blocks, from the fill that this control entry began.
    FillIndex(String, ControlIndex),
    /// The name of a node.
    NodeName(NodeId),
    /// The profiles of the values that an incarnation served in one hour.
    Health(u32, Incarnation),
    HealthReference,
    /// When features were last read.
    Usage,
    /// The progress of erasures in the store.
    ErasureProgress,
    /// The progress of erasures on a node.
    NodeErasure(NodeId),
    /// Written by `featuregrid store copy`.
    CopyRecord,
    /// When the cluster was started from a copy.
    Restores,
    /// The replayed dead letters in one block of a partition's offsets.
    ReplayMarks(PartitionId, u64),
}

/// A set of names that can be listed.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ObjectPrefix {
    /// The whole store.
    All,
    /// Entries and decisions.
    Control,
    /// Start offsets of partitions.
    StartOffsets,
    Schemas,
    /// The schemas that a source has used.
    SchemaUses(SourceId),
    /// The leases of all nodes.
    Leases,
    /// The leases of all incarnations of one node.
    LeasesOf(NodeId),
    /// Manifests of every claimed range.
    Manifests,
    /// Data objects.
    Parts,
    /// The event history of every source.
    History,
    Bookmarks,
    SinkFiles,
    SinkPositions,
    SinkDeadLetters,
    Imports,
    /// The table log of a source.
    Segments(SourceId),
    /// The log of a partition of a derived source.
    DerivedSegments(PartitionId),
    /// The blocks and the indexes of all fills.
    Lookups,
    Health,
    NodeNames,
    ReplayMarks,
    /// The names that begin with this text: usually a folder, but it may end inside a file name.
    Path(String),
}

impl ObjectKey {
    /// The key of a snapshot part that `manifest` lists.
    #[must_use]
    pub fn of_part(manifest: &Manifest, part: &SnapshotPart) -> Self {
        let (range, name) = manifest.location_of(part);
        Self::Part(range, name.to_owned())
    }

    /// The name of a part. It is random, so it has a single writer.
    #[must_use]
    pub fn part_name(nonce: Nonce) -> String {
        format!("{:016x}", nonce.0)
    }

    /// The request timeout. It is longer for data objects, which are large and do not affect leases.
    #[must_use]
    pub fn deadline(&self) -> Span {
        if self.is_data() { PART_DEADLINE } else { STORE_DEADLINE }
    }

    /// The timeout for writing `bytes`. A data object gets another second for each MiB.
    #[must_use]
    pub fn write_deadline(&self, bytes: usize) -> Span {
        let transfer = Span::seconds(if self.is_data() { (bytes >> 20) as i64 } else { 0 });
        Span(self.deadline().0 + transfer.0)
    }

    /// Whether this is a data object: possibly large, and not needed for any decision.
    #[must_use]
    pub fn is_data(&self) -> bool {
        matches!(
            self,
            Self::Part(..)
                | Self::History(_)
                | Self::SinkDeadLetters(..)
                | Self::SinkFile(..)
                | Self::Import(..)
                | Self::Segment(..)
                | Self::DerivedSegment(..)
                | Self::Bundle(..)
                | Self::LookupBlock(..)
                | Self::FillIndex(..)
                | Self::Health(..)
                | Self::HealthReference
                | Self::Usage
        )
    }

    /// Whether an erasure may replace the object under its name.
    #[must_use]
    pub fn is_erasable(&self) -> bool {
        matches!(
            self,
            Self::History(_)
                | Self::Import(_, _, Some(_))
                | Self::Segment(..)
                | Self::DerivedSegment(..)
                | Self::Bundle(..)
                | Self::LookupBlock(..)
                | Self::SinkFile(..)
                | Self::SinkDeadLetters(..)
        )
    }

    /// Whether the object keeps its content for as long as it exists, apart from [erasures](Self::is_erasable).
    #[must_use]
    pub fn is_write_once(&self) -> bool {
        matches!(
            self,
            Self::Control(_)
                | Self::Decision(_)
                | Self::StartOffset(_)
                | Self::Schema(_)
                | Self::TopicSchema(..)
                | Self::SchemaUse(..)
                | Self::Part(..)
                | Self::History(_)
                | Self::Import(..)
                | Self::Segment(..)
                | Self::DerivedSegment(..)
                | Self::Bundle(..)
                | Self::LookupBlock(..)
                | Self::FillIndex(..)
                | Self::SinkFile(..)
        )
    }

    /// Whether the object belongs to the log of a table or of a derived source.
    #[must_use]
    pub fn has_segments(&self) -> bool {
        matches!(self, Self::Segment(..) | Self::DerivedSegment(..) | Self::Bundle(..))
    }

    #[must_use]
    pub fn history_name(&self) -> Option<&HistoryFileName> {
        if let Self::History(name) = self { Some(name) } else { None }
    }

    /// The range of a manifest.
    #[must_use]
    pub fn range(&self) -> Option<RangeId> {
        if let Self::Manifest(range) = self { Some(*range) } else { None }
    }

    /// The holder of a lease.
    #[must_use]
    pub fn holder(&self) -> Option<Incarnation> {
        if let Self::Lease(holder) = self { Some(*holder) } else { None }
    }

    /// The path relative to the cluster's root.
    #[must_use]
    pub fn path(&self) -> String {
        self.to_string()
    }

    /// Parses a path; `None` for foreign objects.
    #[must_use]
    pub fn parse(path: &str) -> Option<Self> {
        let (folder, name) = path.split_once('/')?;
        let key = match folder {
            "control" => match name.strip_suffix(".decision") {
                Some(number) => Self::Decision(ControlIndex(number.parse().ok()?)),
                None => Self::Control(ControlIndex(name.parse().ok()?)),
            },
            "begin" if name == "history" => Self::HistoryStarts,
            "begin" => Self::StartOffset(PartitionId(name.parse().ok()?)),
            "topic" if !name.contains('/') => Self::Topic(name.to_owned()),
            "ends" if name == "log" => Self::LogEnds,
            "ends" if name == "history" => Self::HistoryCoverage,
            "ends" if name == "compaction" => Self::HistoryCompaction,
            "ends" if name == "first" => Self::FirstBacklog,
            "schema" => match name.split_once('@') {
                Some((id, topic)) => Self::TopicSchema(SchemaId::parse(id)?, u64::from_str_radix(topic, 16).ok()?),
                None => Self::Schema(SchemaId::parse(name)?),
            },
            "schema-use" => {
                let (source, id) = name.split_once('/')?;
                Self::SchemaUse(SourceId(source.parse().ok()?), SchemaId::parse(id)?)
            }
            "lease" => {
                let (node, boot) = name.split_once('/')?;
                Self::Lease(Incarnation { node: NodeId(node.parse().ok()?), boot: boot.parse().ok()? })
            }
            "node" => Self::NodeName(NodeId(name.parse().ok()?)),
            "manifest" => Self::Manifest(range(name)?),
            "part" => {
                let (range_path, part_name) = name.rsplit_once('/')?;
                Self::Part(range(range_path)?, part_name.to_owned())
            }
            "bookmark" => Self::Bookmark(PartitionId(name.parse().ok()?)),
            "history" => Self::History(HistoryFileName::parse(name)?),
            "import" => {
                let (source, rest) = name.strip_prefix("source=")?.split_once('/')?;
                let (id, file) = rest.split_once('/')?;
                // The file name `index` is not a number, and so becomes `None`.
                Self::Import(source.to_owned(), ImportId(u64::from_str_radix(id, 16).ok()?), file.parse().ok())
            }
            "table" => {
                let (source, first) = name.split_once('/')?;
                Self::Segment(SourceId(source.parse().ok()?), first.parse().ok()?)
            }
            "derived" if let Some((source, rest)) = name.split_once("/bundles/") => {
                let (lane, number) = rest.split_once('/')?;
                let id = BundleId { lane: LaneId(lane.parse().ok()?), number: number.parse().ok()? };
                Self::Bundle(SourceId(source.parse().ok()?), id)
            }
            "derived" => {
                let (source, rest) = name.split_once('/')?;
                let (number, first) = rest.split_once('/')?;
                let partition = PartitionId::of(SourceId(source.parse().ok()?), number.parse().ok()?)?;
                Self::DerivedSegment(partition, first.parse().ok()?)
            }
            "lookups" => {
                let (source, object) = name.split_once('/')?;
                match object.strip_prefix("fill-") {
                    Some(index) => Self::FillIndex(source.into(), ControlIndex(index.parse().ok()?)),
                    None => Self::LookupBlock(source.into(), BlockId(u64::from_str_radix(object, 16).ok()?)),
                }
            }
            "erasure" if name == "progress" => Self::ErasureProgress,
            "erasure" => Self::NodeErasure(NodeId(name.strip_prefix("node/")?.parse().ok()?)),
            "usage" if name == "reads" => Self::Usage,
            "health" if name == "reference" => Self::HealthReference,
            "health" => {
                let (hour, incarnation) = name.split_once('/')?;
                let (node, boot) = incarnation.split_once('-')?;
                Self::Health(
                    hour.parse().ok()?,
                    Incarnation { node: NodeId(node.parse().ok()?), boot: boot.parse().ok()? },
                )
            }
            "copy" if name == "record" => Self::CopyRecord,
            "copy" if name == "restores" => Self::Restores,
            "replayed" => {
                let (partition, block) = name.split_once('/')?;
                Self::ReplayMarks(PartitionId(partition.parse().ok()?), block.parse().ok()?)
            }
            "sink-position" => Self::SinkPositions(NodeId(name.parse().ok()?)),
            "sink-resend" => Self::SinkResend(name.into()),
            "sink-dead" => name.split_once('/').map(|(sink, name)| Self::SinkDeadLetters(sink.into(), name.into()))?,
            "sinks" => name.split_once('/').map(|(sink, path)| Self::SinkFile(sink.into(), path.into()))?,
            _ => return None,
        };
        // Accept only the canonical spelling, so that each key has one path.
        (key.path() == path).then_some(key)
    }
}

/// Parses a range that is written as `INDEX/BITS`, with a hexadecimal index: `1f/8` is range 31 of 256.
fn range(path: &str) -> Option<RangeId> {
    let (index, bits) = path.split_once('/')?;
    let index = u64::from_str_radix(index, 16).ok()?;
    let bits = bits.parse::<u8>().ok()?;
    if bits == 0 {
        return Some(RangeId { prefix: 0, bits });
    }

    // The prefix is the index in the top `bits` bits of a 64-bit hash.
    let unused_bits = 64_u32.checked_sub(bits.into())?;
    let prefix = index << unused_bits;
    Some(RangeId { prefix, bits })
}

impl fmt::Display for ObjectKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Control(index) => write!(f, "control/{:020}", index.0),
            Self::Decision(index) => write!(f, "control/{:020}.decision", index.0),
            Self::StartOffset(partition) => write!(f, "begin/{:010}", partition.0),
            Self::Topic(name) => write!(f, "topic/{name}"),
            Self::LogEnds => write!(f, "ends/log"),
            Self::HistoryCoverage => write!(f, "ends/history"),
            Self::HistoryStarts => write!(f, "begin/history"),
            Self::HistoryCompaction => write!(f, "ends/compaction"),
            Self::FirstBacklog => write!(f, "ends/first"),
            Self::Schema(id) => write!(f, "schema/{id}"),
            Self::TopicSchema(id, topic) => write!(f, "schema/{id}@{topic:016x}"),
            Self::SchemaUse(source, id) => write!(f, "schema-use/{:05}/{id}", source.0),
            Self::Lease(incarnation) => write!(f, "lease/{:010}/{:020}", incarnation.node.0, incarnation.boot),
            Self::NodeName(node) => write!(f, "node/{:010}", node.0),
            Self::Manifest(range) => write!(f, "manifest/{range}"),
            Self::Part(range, name) => write!(f, "part/{range}/{name}"),
            Self::Bookmark(partition) => write!(f, "bookmark/{:010}", partition.0),
            Self::History(name) => write!(f, "history/{name}"),
            Self::Import(source, id, Some(row)) => write!(f, "import/source={source}/{id}/{row:020}"),
            Self::Import(source, id, None) => write!(f, "import/source={source}/{id}/index"),
            Self::Segment(source, first) => write!(f, "table/{:05}/{first:020}", source.0),
            Self::DerivedSegment(partition, first) => {
                write!(f, "{}{first:020}", ObjectPrefix::DerivedSegments(*partition).path())
            }
            Self::Bundle(source, id) => write!(f, "{}{:020}", ObjectPrefix::lane(*source, id.lane).path(), id.number),
            Self::LookupBlock(source, id) => write!(f, "lookups/{source}/{:016x}", id.0),
            Self::FillIndex(source, index) => write!(f, "lookups/{source}/fill-{:020}", index.0),
            Self::Health(hour, by) => write!(f, "health/{hour:010}/{:010}-{:020}", by.node.0, by.boot),
            Self::ErasureProgress => write!(f, "erasure/progress"),
            Self::NodeErasure(node) => write!(f, "erasure/node/{:010}", node.0),
            Self::HealthReference => write!(f, "health/reference"),
            Self::Usage => write!(f, "usage/reads"),
            Self::CopyRecord => write!(f, "copy/record"),
            Self::Restores => write!(f, "copy/restores"),
            Self::ReplayMarks(partition, block) => write!(f, "replayed/{:010}/{block:020}", partition.0),
            Self::SinkPositions(node) => write!(f, "sink-position/{:010}", node.0),
            Self::SinkResend(sink) => write!(f, "sink-resend/{sink}"),
            Self::SinkDeadLetters(sink, name) => write!(f, "sink-dead/{sink}/{name}"),
            Self::SinkFile(sink, path) => write!(f, "sinks/{sink}/{path}"),
        }
    }
}

impl ObjectPrefix {
    #[must_use]
    pub fn history_of(source: &str) -> Self {
        Self::Path(format!("history/source={source}/"))
    }

    #[must_use]
    pub fn history_day(source: &str, day: UtcDay) -> Self {
        Self::Path(format!("history/source={source}/day={day}/"))
    }

    /// The history files of one partition on one day.
    #[must_use]
    pub fn history_partition(source: &str, day: UtcDay, partition: u32) -> Self {
        Self::Path(format!("history/source={source}/day={day}/{partition:05}-"))
    }

    /// The segments and the bundles of a derived source.
    #[must_use]
    pub fn derived_logs(source: SourceId) -> Self {
        Self::Path(format!("derived/{:05}/", source.0))
    }

    /// The bundles of a derived source, in all lanes.
    #[must_use]
    pub fn bundles(source: SourceId) -> Self {
        Self::Path(format!("derived/{:05}/bundles/", source.0))
    }

    #[must_use]
    pub fn lane(source: SourceId, lane: LaneId) -> Self {
        Self::Path(format!("{}{:010}/", Self::bundles(source).path(), lane.0))
    }

    #[must_use]
    pub fn import(source: &str, id: ImportId) -> Self {
        Self::Path(format!("import/source={source}/{id}/"))
    }

    #[must_use]
    pub fn dead_letters_of(sink: &str) -> Self {
        Self::Path(format!("sink-dead/{sink}/"))
    }

    /// The control entries and decisions whose index differs from `index` only in its last two digits.
    #[must_use]
    pub fn control_near(index: ControlIndex) -> Self {
        Self::Path(format!("control/{:018}", index.0 / 100))
    }

    /// The folder or file directly below this prefix that contains `path`.
    #[must_use]
    pub fn child_containing(&self, path: &str) -> Option<Self> {
        let parent = self.path();
        let child = path.strip_prefix(&parent)?.split_inclusive('/').next()?;
        Some(Self::Path(parent + child))
    }

    /// The day of a folder of history files or sink files.
    #[must_use]
    pub fn day(&self) -> Option<UtcDay> {
        UtcDay::parse(self.path().strip_suffix('/')?.rsplit_once("/day=")?.1)
    }

    /// The path relative to the cluster's root. A folder ends with a slash.
    #[must_use]
    pub fn path(&self) -> String {
        match self {
            Self::All => String::new(),
            Self::Path(path) => path.clone(),
            Self::Bookmarks => "bookmark/".to_owned(),
            Self::SinkFiles => "sinks/".to_owned(),
            Self::Control => "control/".to_owned(),
            Self::StartOffsets => "begin/".to_owned(),
            Self::Schemas => "schema/".to_owned(),
            Self::SchemaUses(source) => format!("schema-use/{:05}/", source.0),
            Self::Leases => "lease/".to_owned(),
            Self::LeasesOf(node) => format!("lease/{:010}/", node.0),
            Self::Manifests => "manifest/".to_owned(),
            Self::Parts => "part/".to_owned(),
            Self::History => "history/".to_owned(),
            Self::Imports => "import/".to_owned(),
            Self::Segments(source) => format!("table/{:05}/", source.0),
            Self::DerivedSegments(partition) => {
                format!("derived/{:05}/{:07}/", partition.source().0, partition.number())
            }
            Self::Lookups => "lookups/".to_owned(),
            Self::NodeNames => "node/".to_owned(),
            Self::ReplayMarks => "replayed/".to_owned(),
            Self::Health => "health/".to_owned(),
            Self::SinkPositions => "sink-position/".to_owned(),
            Self::SinkDeadLetters => "sink-dead/".to_owned(),
        }
    }
}

#[cfg(test)]
mod tests {
    use featuregrid_protocol::history::HistoryLink;
    use featuregrid_protocol::time::Timestamp;
    use proptest::prelude::*;

    use super::*;

    fn ranges() -> impl Strategy<Value = RangeId> {
        any::<(u64, u8)>().prop_map(|(prefix, bits)| {
            let bits = bits % 17;
            let mask = if bits == 0 { 0 } else { u64::MAX << (64 - u32::from(bits)) };
            RangeId { prefix: prefix & mask, bits }
        })
    }

    fn keys() -> impl Strategy<Value = (ObjectKey, ObjectPrefix)> {
        prop_oneof![
            any::<u64>().prop_map(|n| (ObjectKey::Control(ControlIndex(n)), ObjectPrefix::Control)),
            any::<u64>().prop_map(|n| (ObjectKey::Decision(ControlIndex(n)), ObjectPrefix::Control)),
            any::<u32>().prop_map(|n| (ObjectKey::StartOffset(PartitionId(n)), ObjectPrefix::StartOffsets)),
            any::<(u32, u64)>().prop_map(|(node, boot)| {
                (ObjectKey::Lease(Incarnation { node: NodeId(node), boot }), ObjectPrefix::LeasesOf(NodeId(node)))
            }),
            any::<u64>().prop_map(|n| (ObjectKey::TopicSchema(SchemaId::Number(7), n), ObjectPrefix::Schemas)),
            any::<u64>().prop_map(|n| (ObjectKey::Schema(SchemaId::Global(n)), ObjectPrefix::Schemas)),
            any::<(u16, [u8; 16])>().prop_map(|(n, guid)| {
                (ObjectKey::SchemaUse(SourceId(n), SchemaId::Guid(guid)), ObjectPrefix::SchemaUses(SourceId(n)))
            }),
            any::<(u32, u64)>()
                .prop_map(|(n, block)| (ObjectKey::ReplayMarks(PartitionId(n), block), ObjectPrefix::ReplayMarks)),
            any::<u32>().prop_map(|n| (ObjectKey::NodeErasure(NodeId(n)), ObjectPrefix::All)),
            any::<(u16, u32, u64)>().prop_map(|(source, lane, number)| {
                let key = ObjectKey::Bundle(SourceId(source), BundleId { lane: LaneId(lane), number });
                (key, ObjectPrefix::bundles(SourceId(source)))
            }),
            Just((ObjectKey::HistoryCompaction, ObjectPrefix::All)),
            ranges().prop_map(|range| (ObjectKey::Manifest(range), ObjectPrefix::Manifests)),
            (ranges(), any::<u64>())
                .prop_map(|(range, n)| (ObjectKey::Part(range, ObjectKey::part_name(Nonce(n))), ObjectPrefix::Parts)),
            (any::<i64>(), any::<u64>()).prop_map(|(logged, next)| {
                let logged = Timestamp(logged);
                let unknown = Timestamp::MIN;
                let link = HistoryLink { next, max: unknown, logged, applied: unknown };
                let prefix = ObjectPrefix::history_partition("payments", link.start().day, 7);
                (ObjectKey::History(link.file("payments", PartitionId(7))), prefix)
            }),
        ]
    }

    #[test]
    fn child_is_the_next_folder_or_file_of_a_path() {
        let day = UtcDay::parse("2026-12-18").unwrap();
        let child = |path| ObjectPrefix::history_of("a").child_containing(path);
        assert_eq!(child("history/source=a/day=2026-12-18/x"), Some(ObjectPrefix::history_day("a", day)));
        assert_eq!(child("history/source=a/day=2026-12-18/").unwrap().day(), Some(day));
        assert_eq!(child("history/source=a/x").unwrap().day(), None);
        assert_eq!([child("history/source=a/"), child("history/source=ab/x")], [None, None]);
    }

    proptest! {
        #[test]
        fn keys_read_back(key in keys()) {
            let (key, prefix) = key;
            prop_assert!(key.path().starts_with(&prefix.path()));
            prop_assert_eq!(ObjectKey::parse(&key.path()), Some(key));
        }

        #[test]
        fn entries_list_in_order(a: u64, b: u64) {
            let path = |n| ObjectKey::Control(ControlIndex(n)).path();
            prop_assert_eq!(path(a).cmp(&path(b)), a.cmp(&b));
        }

        #[test]
        fn foreign_names_are_refused(path in "(control|begin|lease|manifest|part|x)/[0-9a-f/.]{0,24}") {
            if let Some(key) = ObjectKey::parse(&path) {
                prop_assert_eq!(key.path(), path);
            }
        }
    }
}

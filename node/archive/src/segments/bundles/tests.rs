//! Several nodes append to the derived logs of one store, and read them back.

use std::time::Duration;

use featuregrid_object_store::memory::MemoryStore;
use featuregrid_object_store::meter::MeteredStore;
use featuregrid_object_store::read::{get, list};
use featuregrid_object_store::write::{create, delete, overwrite};
use featuregrid_protocol::derived::{DerivedCursor, RecordPlace};
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::ids::PartitionId;
use featuregrid_protocol::table_log::{SourcePosition, TableRecord, TableSegment};
use featuregrid_protocol::time::Timestamp;
use proptest::prelude::*;

use super::*;
use crate::segments::SegmentLog;

const SOURCE: SourceId = SourceId(1);
const PARTITIONS: u32 = 3;

struct TestNode {
    lane: LaneId,
    bundles: Arc<SourceBundles>,
    logs: Vec<SegmentLog>,
}

fn new_store() -> Arc<dyn ObjectStore> {
    Arc::new(MeteredStore::new(Arc::new(MemoryStore::default()), Arc::default()))
}

/// Two offsets, of which the first has a record.
fn segment(first: Offset, payload: &[u8]) -> TableSegment {
    let mut head = SegmentHead { first, end: first + 2, ..SegmentHead::default() };
    head.cursor.position = SourcePosition::Parent(DerivedCursor::default());
    let record = TableRecord { payload: Some(payload.to_vec()), ..TableRecord::default() };
    let place = RecordPlace { offset: first, log_timestamp: Timestamp(0), admit: false };
    TableSegment { head, records: vec![record], places: vec![place] }
}

fn bundle_key(lane: u32, number: u64) -> ObjectKey {
    ObjectKey::Bundle(SOURCE, BundleId { lane: LaneId(lane), number })
}

impl TestNode {
    async fn start(store: &Arc<dyn ObjectStore>, lane: u32) -> Self {
        let bundles = SourceBundles::new(Arc::clone(store), SOURCE);
        let log = |number| SegmentLog::derived(&bundles, PartitionId(number).in_source(SOURCE));
        let logs = Vec::from_iter((0..PARTITIONS).map(log));
        for log in &logs {
            log.refresh().await.unwrap();
        }
        Self { lane: LaneId(lane), bundles, logs }
    }

    /// Continues the partitions at the ends that this node knows, and returns those that are written.
    async fn append(&self, partitions: impl IntoIterator<Item = u32>, payload: &[u8]) -> Vec<u32> {
        let mut segments = BTreeMap::new();
        for partition in partitions {
            let log = &self.logs[partition as usize];
            let segment = segment(log.end(), payload);
            if log.close(segment.head.first, Duration::MAX).await.unwrap() {
                let bytes = segment.encode(FormatLevel::FIVE).unwrap();
                segments.insert(partition, EncodedSegment { head: segment.head, bytes });
            }
        }
        let outcomes = self.bundles.append(self.lane, &segments, Duration::MAX).await;
        outcomes.into_iter().flat_map(|bundle| bundle.unwrap().partitions).collect()
    }

    /// The payloads from an offset to the known end, or to a lost segment.
    async fn read(&self, partition: u32, mut offset: Offset) -> Vec<Vec<u8>> {
        let log = &self.logs[partition as usize];
        let mut payloads = Vec::new();
        while offset < log.end() {
            let segments = log.segments_from(offset).await.unwrap();
            let Some(last) = segments.last() else { break };
            offset = last.head.end;
            payloads.extend(segments.into_iter().flat_map(|it| it.records).filter_map(|it| it.payload));
        }
        payloads
    }
}

#[tokio::test]
async fn single_segments_are_closed_and_continue_in_bundles() {
    let store = new_store();
    let early = TestNode::start(&store, 1).await;
    let single = async |first| {
        let bytes = segment(first, b"old").encode(FormatLevel::FOUR).unwrap();
        create(&*store, &early.logs[0].key(first), bytes.into(), Duration::MAX).await.unwrap()
    };
    single(0).await;
    let writer = TestNode::start(&store, 2).await;
    single(2).await;

    assert!(writer.append([0], b"outdated").await.is_empty());
    assert_eq!(writer.append([0], b"new").await, [0]);
    assert!(matches!(single(4).await, featuregrid_actors::ports::write::WriteVerdict::Lost { .. }));

    // This node learns of the bundle before it knows any single segment.
    early.bundles.announced.send_replace([(LaneId::ENTRY, 0)].into());
    early.bundles.follow_announced().await.unwrap();
    assert_eq!(early.read(0, 0).await, [b"old", b"old", b"new"]);
    assert_eq!(TestNode::start(&store, 3).await.read(0, 0).await, [b"old", b"old", b"new"]);
}

#[tokio::test]
async fn new_node_finds_an_old_segment_with_few_requests() {
    let store = new_store();
    let writer = TestNode::start(&store, 1).await;
    for _ in 0..1000 {
        writer.append(0..PARTITIONS, b"x").await;
    }
    let reader = TestNode::start(&store, 2).await;
    let before = store.usage().total.requests;
    assert_eq!(reader.logs[1].segment_with(601).await.unwrap().unwrap().head.first, 600);
    assert!(store.usage().total.requests - before <= 11);

    // The partitions share what was fetched.
    for partition in 0..PARTITIONS {
        assert_eq!(reader.read(partition, 0).await.len(), 1000);
    }
    assert!(store.usage().total.requests - before <= 1100);
}

#[tokio::test]
async fn deleted_lost_and_damaged_bundles_are_told_apart() {
    let store = new_store();
    let writer = TestNode::start(&store, 1).await;
    for _ in 0..20 {
        writer.append([0], b"x").await;
    }
    // The bundle with the number n begins at the offset 2n + 2, because the first one is in the entry lane.
    for number in [0, 1, 9] {
        delete(&*store, &bundle_key(1, number)).await.unwrap();
    }
    overwrite(&*store, &bundle_key(1, 14), b"damaged"[..].into(), None, Duration::MAX).await.unwrap();

    let reader = TestNode::start(&store, 2).await;
    let log = &reader.logs[0];
    assert_eq!(log.known_bounds().map(|bounds| bounds.earliest..bounds.end), Some(6..40));
    assert_eq!(reader.read(0, 6).await.len(), 7);
    assert_eq!(log.segment_after(20), 22);
    assert!(log.lost_segment("s", 20, 22).to_string().contains(&bundle_key(1, 9).path()));
    assert!(matches!(log.segment_with(30).await, Err(LogError::DamagedSegment { .. })));
    assert_eq!(TestNode::start(&store, 3).await.read(0, 32).await.len(), 4);
}

#[tokio::test]
async fn segment_is_found_after_a_rewrite_has_moved_it() {
    let store = new_store();
    let node = TestNode::start(&store, 1).await;
    node.append(0..2, b"before").await;
    let key = bundle_key(0, 0);
    let index = BundleHead::decode(&get(&*store, &key, None).await.unwrap().unwrap().bytes).unwrap().index;
    let rewritten = segment(0, b"rewritten and longer").encode(FormatLevel::FIVE).unwrap();
    overwrite(&*store, &key, index.encode(|_| &rewritten).unwrap().into(), None, Duration::MAX).await.unwrap();

    node.bundles.known.lock().cache = BundleCache::default();
    assert_eq!(node.read(1, 0).await, [b"rewritten and longer"]);
}

#[tokio::test]
async fn source_that_has_always_had_bundles_takes_one_write_for_all_partitions() {
    let store = new_store();
    let node = TestNode::start(&store, 1).await;
    node.bundles.is_always_bundled.store(true, Ordering::Relaxed);
    for _ in 0..2 {
        assert_eq!(node.append(0..PARTITIONS, b"x").await, [0, 1, 2]);
    }
    let keys = list(&*store, ObjectPrefix::All).await.unwrap().into_iter().map(|listed| listed.key);
    assert_eq!(Vec::from_iter(keys), [bundle_key(0, 0), bundle_key(1, 0)]);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn all_nodes_read_what_outdated_writers_were_told_is_written(
        steps in prop::collection::vec((0..3_usize, 1..8_u32, 0..4_u8), 0..60),
    ) {
        tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap().block_on(async {
            let store = new_store();
            let mut nodes = Vec::new();
            for lane in 1..=3 {
                nodes.push(TestNode::start(&store, lane).await);
            }

            let mut expected = vec![Vec::new(); PARTITIONS as usize];
            for (payload, (node, mask, action)) in (0_u8..).zip(steps) {
                let partitions = Vec::from_iter((0..PARTITIONS).filter(|partition| mask >> partition & 1 == 1));
                match action {
                    0 => nodes[node] = TestNode::start(&store, node as u32 + 1).await,
                    1 => nodes[node].logs[partitions[0] as usize].poll().await,
                    _ => {}
                }
                for partition in nodes[node].append(partitions, &[payload]).await {
                    expected[partition as usize].push(vec![payload]);
                }
            }

            nodes.push(TestNode::start(&store, 4).await);
            for node in &nodes {
                for partition in 0..PARTITIONS {
                    node.logs[partition as usize].refresh().await.unwrap();
                    assert_eq!(node.read(partition, 0).await, expected[partition as usize]);
                }
            }
        });
    }
}

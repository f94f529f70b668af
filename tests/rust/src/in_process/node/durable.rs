//! Tests that nodes and shards recover from snapshots without the older records, and that a damaged part is reported.
use std::path::PathBuf;

use featuregrid_base::log::{LogConsumer, PartitionBounds};

use super::*;

/// A log whose records before the given offsets were deleted.
struct TrimmedLog {
    log: EmbeddedLog,
    earliest: OffsetVector,
}

impl EventLog for TrimmedLog {
    fn name(&self, partition: PartitionId) -> String {
        self.log.name(partition)
    }
    fn topic(&self, partition: PartitionId) -> featuregrid_protocol::ids::TopicId {
        self.log.topic(partition)
    }
    fn partitions(&self) -> Result<Vec<PartitionId>, LogError> {
        self.log.partitions()
    }
    fn bounds(&self, partition: PartitionId) -> Result<PartitionBounds, LogError> {
        let earliest = self.earliest.get(partition);
        self.log.bounds(partition).map(|bounds| PartitionBounds { earliest, ..bounds })
    }
    fn open(&self, from: &[(PartitionId, u64)]) -> Result<Box<dyn LogConsumer>, LogError> {
        for (partition, offset) in from {
            assert!(*offset >= self.earliest.get(*partition), "{partition} is read from {offset}");
        }
        self.log.open(from)
    }
    fn append(&self, records: &[NewRecord]) -> Result<Vec<featuregrid_protocol::row::Position>, LogError> {
        self.log.append(records)
    }
}

impl Fixture {
    /// Settings with a log that has deleted all current records.
    pub(super) fn settings_with_trimmed_log(&self, definitions: &str) -> NodeSettings {
        let forgetful = TrimmedLog { log: self.log.clone(), earliest: self.log.ends() };
        NodeSettings { log: always(forgetful), ..self.settings(definitions) }
    }

    /// Waits until everything appended is snapshotted.
    pub(super) async fn durable(&self, node: &Node) {
        let ends = self.log.ends();
        assert!(node.reaches(&ends, Instant::now() + TIMEOUT).await);
        tokio::time::timeout(TIMEOUT, node.make_durable(&ends)).await.expect("everything is snapshotted");
    }

    fn parts(&self) -> Vec<PathBuf> {
        let mut folders = vec![self.data.objects().join("part")];
        let mut parts = Vec::new();
        while let Some(folder) = folders.pop() {
            for entry in std::fs::read_dir(folder).unwrap().map(Result::unwrap) {
                if entry.file_type().unwrap().is_dir() { folders.push(entry.path()) } else { parts.push(entry.path()) }
            }
        }
        parts.sort();
        parts
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn restart_needs_no_snapshotted_records() {
    let folder = tempfile::tempdir().unwrap();
    let mut world = Fixture::new(&folder);
    world.append(9_000);
    let node = world.start(DEFINITIONS).await;
    world.durable(&node).await;
    for _ in 0..3 {
        // Ranges with new rows write deltas; the others only advance their offsets.
        world.append(120);
        world.durable(&node).await;
    }
    let facts = node.snapshots.durability();
    assert!(facts.bases > 0 && facts.deltas > 0 && facts.quiet > 0 && !facts.alarm, "{facts:?}");
    let before = world.digest(&node).await;
    node.stop().await;

    let again = Node::start(world.settings_with_trimmed_log(DEFINITIONS)).await.unwrap();
    assert_eq!(world.digest(&again).await, before);
    assert!(again.recovery.ranges() > 0);
    assert!(again.progress.any_halted().is_none());
    again.stop().await;

    world.append(3_000);
    let third = world.start(DEFINITIONS).await;
    world.digest(&third).await;
    assert_eq!(world.differing(&third).await, 0);
    third.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn killed_shard_resumes_from_its_snapshot() {
    let folder = tempfile::tempdir().unwrap();
    let mut world = Fixture::new(&folder);
    world.append(6_000);
    let first = world.start(DEFINITIONS).await;
    world.durable(&first).await;
    first.stop().await;
    let node = Node::start(world.settings_with_trimmed_log(DEFINITIONS)).await.unwrap();
    world.append(2_000);
    let before = world.digest(&node).await;
    for at in [1, 2] {
        restart_shard(&node, at).await;
    }
    assert_eq!(world.digest(&node).await, before);
    // Snapshots of a restarted shard are complete too.
    world.durable(&node).await;
    node.stop().await;
    let again = Node::start(world.settings_with_trimmed_log(DEFINITIONS)).await.unwrap();
    assert_eq!(world.digest(&again).await, before);
    again.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn damaged_part_is_reported_and_stops_the_node() {
    let folder = tempfile::tempdir().unwrap();
    let mut world = Fixture::new(&folder);
    world.append(3_000);
    let node = world.start(DEFINITIONS).await;
    world.durable(&node).await;
    let before = world.digest(&node).await;
    node.stop().await;
    let part = world.parts().swap_remove(7);
    let whole = std::fs::read(&part).unwrap();
    let mut damaged = whole.clone();
    damaged[whole.len() / 2] ^= 1;
    std::fs::write(&part, &damaged).unwrap();
    let refused = world.start(DEFINITIONS).await;
    let error = refused.fatal_error().await;
    let name = part.file_name().unwrap().to_str().unwrap();
    assert!(error.contains(name) && error.contains("checksum"), "{error}");
    assert!(!refused.reaches(&world.log.ends(), Instant::now() + TIMEOUT).await);
    refused.stop().await;
    std::fs::write(&part, whole).unwrap();
    let again = world.start(DEFINITIONS).await;
    assert_eq!(world.digest(&again).await, before);
    again.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn changed_definitions_apply_to_restored_snapshots() {
    let folder = tempfile::tempdir().unwrap();
    let mut world = Fixture::new(&folder);
    world.append(4_000);
    let node = world.start(DEFINITIONS).await;
    world.durable(&node).await;
    world.append(500);
    world.digest(&node).await;
    node.stop().await;
    let more = DEFINITIONS.replace("windows: [5m, 1h, 24h]", "windows: [5m, 30m, 1h, 24h]");
    assert_ne!(more, DEFINITIONS);
    let node = world.start(&more).await;
    world.append(1_000);
    world.digest(&node).await;
    assert_eq!(world.differing(&node).await, 0);
    world.durable(&node).await;
    let before = world.digest(&node).await;
    node.stop().await;
    let again = Node::start(world.settings_with_trimmed_log(&more)).await.unwrap();
    assert_eq!(world.digest(&again).await, before);
    again.stop().await;
}

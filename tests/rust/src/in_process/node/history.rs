//! Tests of the event history: it is complete across restarts, accepts the same events as the state, and records gaps
//! caused by retention.
use featuregrid_archive::HistoryReader;
use featuregrid_object_store::settings::{StoreLocation, StoreSettings};
use featuregrid_protocol::history::HistoryFileMetadata;
use featuregrid_server::history::HistorySettings;

use super::*;

const HOURLY: HistorySettings = HistorySettings { interval: Span::seconds(3600), retention: None, compact_after: None };

impl Fixture {
    fn settings_with_history(&self) -> NodeSettings {
        NodeSettings { history: Some(HOURLY), ..self.settings(DEFINITIONS) }
    }

    /// Waits until everything appended is in the history.
    async fn wait_for_history(&self, node: &Node) {
        assert!(node.reaches(&self.log.ends(), Instant::now() + TIMEOUT).await);
        let history_writer = node.history_writer.as_ref().unwrap();
        let late = Instant::now() + TIMEOUT;
        loop {
            let lag = history_writer.stats().lag;
            // Every partition was checked and has no lag.
            if lag.len() == self.log.ends().0.len() && lag.values().all(|lag| *lag == 0) {
                return;
            }
            assert!(Instant::now() < late, "{lag:?}");
            history_writer.flush_now();
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    /// The metadata of each history file.
    async fn files(&self) -> Vec<HistoryFileMetadata> {
        let place = StoreLocation::Folder(self.data.objects());
        let settings = StoreSettings { location: place, options: Default::default(), prices: None };
        let read = move || {
            let library = HistoryReader::open(&settings).unwrap();
            let files = library.files("transactions").unwrap();
            files.iter().map(|file| library.fetch(file).unwrap().footer).collect()
        };
        tokio::task::spawn_blocking(read).await.unwrap()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_history_has_the_events_that_state_has() {
    let folder = tempfile::tempdir().unwrap();
    let mut world = Fixture::new(&folder);
    for _ in 0..3 {
        world.append(4_000);
        let node = Node::start(world.settings_with_history()).await.unwrap();
        world.wait_for_history(&node).await;
        world.append(1_000);
        // The node writes the rest when it stops.
        world.digest(&node).await;
        node.stop().await;
    }
    let node = Node::start(world.settings_with_history()).await.unwrap();
    world.wait_for_history(&node).await;
    let totals = status(&node).await.totals;
    let files = world.files().await;
    let sum = |of: fn(&HistoryFileMetadata) -> u64| files.iter().map(of).sum::<u64>();
    assert_eq!(
        (sum(|it| it.records), sum(|it| it.late), sum(|it| it.tombstones)),
        (15_000, totals.late, totals.tombstones)
    );
    // A record that only a view rejects is still an event.
    assert_eq!(sum(|it| it.events + it.dead_lettered), totals.routed + totals.unmatched + totals.dead_lettered);
    assert!(totals.late > 0 && files.iter().all(|file| !file.is_missing));
    for (partition, position) in status(&node).await.partitions.iter().map(|it| (it.partition, &it.position)) {
        // The position equals that of the state, so both judge the lateness of later records alike.
        let ends = files.iter().map(|file| file.to).filter(|to| to.next == position.next && to.max == position.max);
        assert!(ends.count() > 0, "{partition} ends elsewhere");
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn records_deleted_by_retention_are_recorded_as_missing() {
    let folder = tempfile::tempdir().unwrap();
    let mut world = Fixture::new(&folder);
    world.append(3_000);
    let node = Node::start(world.settings_with_history()).await.unwrap();
    world.wait_for_history(&node).await;
    node.stop().await;
    // A node without a history advances the snapshots beyond the end of the history.
    let node = Node::start(NodeSettings { history: None, ..world.settings(DEFINITIONS) }).await.unwrap();
    world.append(2_000);
    world.durable(&node).await;
    node.stop().await;
    // The topic now starts at the snapshot offsets, after the end of the history.
    let forgetful = world.settings_with_trimmed_log(DEFINITIONS);
    world.append(1_000);
    let node = Node::start(NodeSettings { history: Some(HOURLY), ..forgetful }).await.unwrap();
    world.wait_for_history(&node).await;
    let files = world.files().await;
    let missing = files.iter().filter(|file| file.is_missing).map(|file| file.to.next - file.from.next).sum::<u64>();
    assert_eq!(node.history_writer.as_ref().unwrap().stats().missing, missing);
    assert!(missing > 0);
    assert_eq!(files.iter().map(|file| file.records).sum::<u64>() + missing, 6_000);
    node.stop().await;
}

//! The searches of the catalog agree with a complete listing, and list only the days that they need.

use std::time::Duration;

use featuregrid_actors::ports::{StoreReply, StoreRequest};
use featuregrid_object_store::memory::MemoryStore;
use featuregrid_object_store::meter::MeteredStore;
use featuregrid_object_store::object::BoxFuture;
use featuregrid_object_store::record::get_or_create;
use featuregrid_object_store::write::create;
use featuregrid_protocol::history::{HistoryBookmark, HistoryFileName, SourceCoverage, UtcDay};
use featuregrid_protocol::ids::Offset;
use featuregrid_protocol::position::LogCursor;
use featuregrid_protocol::time::{Span, Timestamp};
use futures_util::FutureExt as _;
use proptest::prelude::*;

use super::*;

fn link(day: i64, next: Offset) -> HistoryLink {
    let logged = Timestamp(0) + Span::seconds(day * 86_400);
    HistoryLink { next, max: logged, logged, applied: logged }
}

fn new_store() -> Arc<dyn ObjectStore> {
    Arc::new(MeteredStore::new(Arc::new(MemoryStore::default()), Arc::default()))
}

/// Stores a file of ten offsets for each entry of `days`.
async fn add_files(store: &dyn ObjectStore, source: &str, partition: u32, days: &[i64]) -> Vec<HistoryFileName> {
    let names = (0..).zip(days).map(|(at, day)| link(*day, 10 * at).file(source, PartitionId(partition)));
    let names: Vec<_> = names.collect();
    for name in &names {
        create(store, &ObjectKey::History(name.clone()), [].into(), Duration::MAX).await.unwrap();
    }
    names
}

async fn remaining(mut cursor: FileCursor<'_>) -> Vec<HistoryFileName> {
    let mut names = Vec::new();
    while let Some(file) = cursor.next().await.unwrap() {
        names.push(file.name);
    }
    names
}

/// The requests for the last week of a busy partition, of one that ended on the first day, and of an unused one.
async fn requests_at_age(days: i64) -> u64 {
    let store = new_store();
    let plan = featuregrid_fixtures::plan();
    let source = &plan.sources[0].name;
    let mut coverage = SourceCoverage { complete_until: None, ends: [(2, 0)].into() };
    for (number, days) in [(0, days), (1, 1)] {
        add_files(&*store, source, number, &Vec::from_iter(0..days)).await;
        let bookmark =
            HistoryBookmark { partition: PartitionId(number), link: link(days - 1, 10 * days as u64), last: None };
        get_or_create(&*store, ObjectKey::Bookmark(bookmark.partition), &bookmark).await.unwrap();
        coverage.raise(number, bookmark.link.next);
    }
    let coverage = HistoryCoverage { sources: [(source.clone(), coverage)].into() };
    get_or_create(&*store, ObjectKey::HistoryCoverage, &coverage).await.unwrap();

    let before = store.usage().total.requests;
    let history = SourceHistory::open(&store, source, Some(&plan)).await.unwrap();
    for (partition, files) in history.partitions().zip([7, 1, 0]) {
        assert_eq!(partition.files(10 * (days as u64 - 7)..Offset::MAX).await.unwrap().count(), files);
    }
    assert!(!history.partition(0).includes(link(days - 1, 10 * days as u64).start()), "a later file stays hidden");
    store.usage().total.requests - before
}

#[tokio::test]
async fn last_week_takes_the_same_requests_at_any_age() {
    assert_eq!(requests_at_age(30).await, requests_at_age(900).await);
}

/// Lets other tasks run before each request.
#[derive(Debug, Default)]
struct YieldingStore(MemoryStore);

impl ObjectStore for YieldingStore {
    fn perform_within(&self, request: StoreRequest, timeout: Duration) -> BoxFuture<'_, StoreReply> {
        Box::pin(async move {
            tokio::task::yield_now().await;
            self.0.perform_within(request, timeout).await
        })
    }

    fn location(&self) -> String {
        self.0.location()
    }
}

#[tokio::test]
async fn history_that_begins_while_it_is_opened_has_lost_no_file() {
    let plan = featuregrid_fixtures::plan();
    let source = &plan.sources[0].name;
    let partition = PartitionId(0);
    let first = HistoryLink { max: Timestamp::MIN, ..link(0, 0) };
    for requests in 0..8 {
        let store: Arc<dyn ObjectStore> = Arc::new(YieldingStore::default());
        // Offsets without records are covered before the partition has a file.
        let coverage = SourceCoverage { complete_until: None, ends: [(0, 5)].into() };
        let coverage = HistoryCoverage { sources: [(source.clone(), coverage)].into() };
        get_or_create(&*store, ObjectKey::HistoryCoverage, &coverage).await.unwrap();

        let mut opening = Box::pin(SourceHistory::open(&store, source, Some(&plan)));
        let opened_before = (0..requests).find_map(|_| opening.as_mut().now_or_never());
        let bookmark = HistoryBookmark { partition, link: first, last: None };
        get_or_create(&*store, ObjectKey::Bookmark(partition), &bookmark).await.unwrap();
        starts::record(&*store, &first.file(source, partition), Timestamp::MIN).await.unwrap();

        let opened = match opened_before {
            Some(opened) => opened,
            None => opening.await,
        };
        let missing = opened.unwrap().partition(0).extent.missing_between(&*store, None, None);
        assert!(missing.is_none(), "after {requests} requests");
    }
}

fn ascending_days() -> impl Strategy<Value = Vec<i64>> {
    prop::collection::vec(0..40_i64, 0..30).prop_map(|mut days| {
        days.sort_unstable();
        days
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn searches_of_a_derived_partition_agree_with_a_complete_listing(
        parent_days in ascending_days(), own_days in ascending_days(), seam in 0..30_u64, day in 0..41_i64, offset in 0..310_u64,
    ) {
        tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(async {
            let store = new_store();
            let mut all = add_files(&*store, "parent", 0, &parent_days).await;
            all.truncate(seam as usize);
            all.extend(add_files(&*store, "own", 0, &own_days).await.into_iter().skip(seam as usize));
            let unlisted = async |source| {
                let extent = HistoryExtent::default();
                let run = FileRun::new(Arc::new(DayListings::open(&store, source).await.unwrap()), 0, &extent, None);
                PartitionHistory::new(Arc::clone(&store), PartitionExtent::new(source, 0, extent), Some(run))
            };
            let open = async || {
                let mut history = unlisted("own").await;
                history.inherit(unlisted("parent").await, LogCursor::start(10 * seam));
                history
            };

            let first = all.partition_point(|name| name.from <= offset).saturating_sub(1);
            let history = open().await;
            let found: Vec<_> = history.files(offset..Offset::MAX).await.unwrap().map(|file| file.name).collect();
            assert_eq!(found, all[first..]);

            let day = link(day, 0).start().day;
            let first = all.iter().position(|name| name.day >= day).unwrap_or(all.len());
            let history = open().await;
            let (older, mut newer) = history.split_at(day).await.unwrap();
            let taken = newer.take_through(UtcDay::of(link(20, 0).logged)).await.unwrap();
            let found: Vec<_> = taken.into_iter().map(|file| file.name).chain(remaining(newer).await).collect();
            assert_eq!(found, all[first..]);
            assert!(remaining(older).await.iter().rev().eq(&all[..first]));
        });
    }
}

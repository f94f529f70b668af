//! Counts the allocations of a node. Only the threads of its runtime count, since other tests run beside it.

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicIsize, AtomicUsize};

use tokio::runtime::{Builder, Runtime};

use super::*;
use crate::health::SampleRate;

#[derive(Default)]
pub(super) struct AllocationCounts {
    calls: AtomicUsize,
    pub(super) bytes: AtomicIsize,
}

thread_local!(static COUNTS: Cell<Option<&'static AllocationCounts>> = const { Cell::new(None) });

struct CountingAllocator;

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

#[expect(unsafe_code, reason = "an allocator has no safe interface")]
// SAFETY: both calls are passed on unchanged.
unsafe impl GlobalAlloc for CountingAllocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        if let Some(counts) = COUNTS.get() {
            counts.calls.fetch_add(1, Relaxed);
            counts.bytes.fetch_add(layout.size() as isize, Relaxed);
        }
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, memory: *mut u8, layout: Layout) {
        if let Some(counts) = COUNTS.get() {
            counts.bytes.fetch_sub(layout.size() as isize, Relaxed);
        }
        unsafe { System.dealloc(memory, layout) }
    }
}

/// A node in a runtime of its own, with one payment of `u1`.
pub(super) struct CountedNode {
    pub(super) node: Arc<Node>,
    pub(super) counts: &'static AllocationCounts,
    pub(super) address: SocketAddr,
    server: GrpcServer,
    runtime: Runtime,
    _folder: tempfile::TempDir,
}

impl CountedNode {
    /// Runs `test` in another runtime.
    pub(super) fn with(
        definitions: &str,
        max_reads: usize,
        test: impl AsyncFnOnce(&Self, FeatureGridClient<tonic::transport::Channel>),
    ) {
        let counts: &'static AllocationCounts = Box::leak(Box::default());
        let runtime =
            Builder::new_multi_thread().on_thread_start(move || COUNTS.set(Some(counts))).enable_all().build().unwrap();
        let folder = tempfile::tempdir().unwrap();
        let data = Arc::new(DataDir::open(folder.path()).unwrap());
        let log = EmbeddedLog::open(&data.log(), 1).unwrap();
        let payload = Some(br#"{"user_id": "u1", "amount": 12.5, "ts": "2026-01-01T12:00:00Z"}"#.to_vec());
        log.append(&[NewRecord {
            payload,
            timestamp: featuregrid_protocol::time::Timestamp(AT),
            ..NewRecord::default()
        }])
        .unwrap();
        let mut settings =
            NodeSettings { max_reads, ..NodeSettings::new(definitions, "test", log.for_plans(), data, 4) };
        // A sampled read copies its values.
        settings.health.rate = SampleRate::Off;
        let node = Arc::new(runtime.block_on(Node::start(settings)).unwrap());
        runtime.block_on(node.owns_all());
        runtime.block_on(node.rebuilt());
        let server = runtime.block_on(GrpcServer::start(Arc::clone(&node), "127.0.0.1:0")).unwrap();
        let counted = Self { node, counts, address: server.address(), server, runtime, _folder: folder };
        let clients = Builder::new_current_thread().enable_all().build().unwrap();
        let client = clients.block_on(FeatureGridClient::connect(format!("http://{}", counted.address))).unwrap();
        clients.block_on(test(&counted, client));
        drop(clients);
        counted.runtime.block_on(counted.server.stop());
        counted.runtime.block_on(counted.node.stop_shared());
    }
}

#[test]
fn allocations_of_a_read_do_not_grow_with_its_features() {
    let feature = |at: usize| {
        format!("      f{at}: {{ {}: amount, window: {}h }}\n", ["sum", "mean", "max"][at % 3], 1 + at / 30)
    };
    let definitions =
        DEFINITIONS.replace("    derived:", &((0..120).map(feature).collect::<String>() + "    derived:"));
    CountedNode::with(&definitions, 10, async |node, mut client| {
        for packed in [false, true] {
            // The least of many reads, because timers and snapshots allocate too.
            let mut least = [usize::MAX; 3];
            for (nth, count) in [3, 30, 120].into_iter().enumerate().cycle().take(300) {
                let features = (0..count).map(|at| format!("spend:f{at}")).collect();
                let read = GetFeaturesRequest { features, views: Vec::new(), packed, ..request(&["u1"]) };
                let before = node.counts.calls.load(Relaxed);
                let reply = client.get_features(read).await.unwrap().into_inner();
                least[nth] = least[nth].min(node.counts.calls.load(Relaxed) - before);
                assert_eq!(
                    reply.packed.map_or(reply.features.len(), |it| (it.ints.len() + it.floats.len()) / 8),
                    count
                );
            }
            println!("allocations for 3, 30 and 120 features: {least:?}");
            // The transport's buffers may differ by one or two.
            assert!(least[0] > 0 && least.iter().all(|count| *count <= least[0] + 2), "{least:?}");
        }
    });
}

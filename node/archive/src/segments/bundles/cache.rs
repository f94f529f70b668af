//! Keeps recent small bundles in memory. Each is needed again for every partition in it, by the log reader and minutes
//! later by the history writer.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use featuregrid_base::memory;
use featuregrid_protocol::bundle::BundleId;

/// Longer than the default interval of the event history.
const AGE_MAX: Duration = Duration::from_secs(420);
/// The limit is 1/128 of the memory limit, and at most this.
const BYTES_MAX: usize = 32 << 20;

#[derive(Debug, Default)]
pub(super) struct BundleCache {
    bundles: BTreeMap<BundleId, Arc<[u8]>>,
    oldest_first: VecDeque<(Instant, BundleId)>,
    bytes: usize,
}

impl BundleCache {
    pub(super) fn get(&self, id: BundleId) -> Option<Arc<[u8]>> {
        self.bundles.get(&id).cloned()
    }

    pub(super) fn insert(&mut self, id: BundleId, bundle: Arc<[u8]>) {
        self.remove(id);
        self.bytes += bundle.len();
        self.bundles.insert(id, bundle);
        self.oldest_first.push_back((Instant::now(), id));
        self.drop_old();
    }

    pub(super) fn remove(&mut self, id: BundleId) {
        self.bytes -= self.bundles.remove(&id).map_or(0, |bundle| bundle.len());
    }

    pub(super) fn drop_old(&mut self) {
        let bytes_max = memory::share(128, BYTES_MAX);
        while let Some(&(added, id)) = self.oldest_first.front()
            && (self.bytes > bytes_max || added.elapsed() > AGE_MAX)
        {
            self.oldest_first.pop_front();
            self.remove(id);
        }
    }
}

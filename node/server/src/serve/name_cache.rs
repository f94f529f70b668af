//! Remembers what the names of requests mean under the current definitions. Clients send the same few lists all the time.

use std::collections::HashMap;
use std::sync::Arc;

use featuregrid_base::memory;
use featuregrid_protocol::ids::ControlIndex;
use parking_lot::RwLock;

use super::resolved::ResolvedRead;

/// Generous estimates.
const ENTRY_BYTES: usize = 1024;
const FEATURE_BYTES: usize = 256;

pub(super) struct NameCache<T>(RwLock<CachedNames<T>>);

struct CachedNames<T> {
    index: ControlIndex,
    entries: HashMap<Box<[u8]>, Arc<T>>,
    bytes: usize,
}

impl<T> CachedNames<T> {
    fn new(index: ControlIndex) -> Self {
        Self { index, entries: HashMap::new(), bytes: 0 }
    }
}

impl<T: AsRef<ResolvedRead>> NameCache<T> {
    pub(super) fn new() -> Self {
        Self(RwLock::new(CachedNames::new(ControlIndex(0))))
    }

    /// `names` are the bytes of the request on which `resolve` depends. A full cache begins anew.
    pub(super) fn get<E>(
        &self,
        index: ControlIndex,
        names: &[u8],
        resolve: impl FnOnce() -> Result<T, E>,
    ) -> Result<Arc<T>, E> {
        let cached = self.0.read();
        if let Some(known) = cached.entries.get(names).filter(|_| cached.index == index) {
            return Ok(Arc::clone(known));
        }
        drop(cached);
        let resolved = resolve()?;
        let bytes = ENTRY_BYTES + names.len() + resolved.as_ref().columns.len() * FEATURE_BYTES;
        let resolved = Arc::new(resolved);
        let mut cached = self.0.write();
        if cached.index != index || cached.bytes + bytes > memory::share(128, 32 << 20) {
            *cached = CachedNames::new(index);
        }
        cached.bytes += bytes;
        cached.entries.insert(names.into(), Arc::clone(&resolved));
        Ok(resolved)
    }
}

//! Caches the resolution of requested feature names under the current definitions, because clients send the same few
//! lists repeatedly.

use std::collections::HashMap;
use std::hash::Hash;
use std::sync::Arc;

use featuregrid_access::{AccessRole, CallerIdentity};
use featuregrid_base::memory;
use featuregrid_protocol::ids::ControlIndex;
use featuregrid_protocol::plan::Plan;
use parking_lot::RwLock;
use xxhash_rust::xxh3::Xxh3Default;

use super::resolved::ResolvedRead;

// Generous estimates of the memory per entry and per feature.
const ENTRY_BYTES: usize = 1024;
const FEATURE_BYTES: usize = 256;
/// The first byte of a cache key that includes the caller's scope. Neither Protobuf nor JSON can begin with this byte.
const SCOPE_MARK: u8 = 0xFF;

pub(super) struct NameCache<T>(RwLock<CachedNames<T>>);

struct CachedNames<T> {
    /// The revision of the definitions under which the entries were resolved.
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

    /// Returns the cached entry for `names`, the bytes of the request on which `resolve` depends, or else calls
    /// `resolve`. A full cache is cleared.
    ///
    /// Callers share an entry only if they have the same read rights, so `resolve` may include the check of those
    /// rights.
    pub(super) fn get<E>(
        &self,
        plan: &Plan,
        caller: &CallerIdentity,
        names: &[u8],
        resolve: impl FnOnce() -> Result<T, E>,
    ) -> Result<Arc<T>, E> {
        let index = plan.revision();
        // A caller with rights to only some objects has a scope, whose hash becomes a prefix of the key.
        let with_scope = caller.scope(&[AccessRole::Read]).map(|scope| {
            let mut hash = Xxh3Default::new();
            scope.hash(&mut hash);
            [&[SCOPE_MARK][..], &hash.digest128().to_le_bytes(), names].concat()
        });
        let key = with_scope.as_deref().unwrap_or(names);

        let cached = self.0.read();
        if cached.index == index
            && let Some(known) = cached.entries.get(key)
        {
            return Ok(Arc::clone(known));
        }
        drop(cached);

        let resolved = resolve()?;
        let bytes = ENTRY_BYTES + key.len() + resolved.as_ref().columns.len() * FEATURE_BYTES;
        let resolved = Arc::new(resolved);

        let mut cached = self.0.write();
        // The cache may take a 128th of the memory limit, up to 32 MiB.
        if cached.index != index || cached.bytes + bytes > memory::share(128, 32 << 20) {
            *cached = CachedNames::new(index);
        }
        cached.bytes += bytes;
        cached.entries.insert(key.into(), Arc::clone(&resolved));
        Ok(resolved)
    }
}

//! Cancellable object store requests for an erasure pass. All methods block, except for `replace`.

use std::fmt::Display;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{bail, ensure};
use bytes::Bytes;
use featuregrid_actors::ports::write::WriteVerdict;
use featuregrid_actors::ports::{ObjectEtag, ObjectKey, PutCondition};
use featuregrid_archive::PastError;
use featuregrid_base::crash::{self, CrashPoint};
use featuregrid_base::error::StoreTimeoutError;
use featuregrid_files::stored::DamagedObject;
use featuregrid_object_store::object::ObjectStore;
use featuregrid_object_store::{read, write};
use tokio::runtime::Handle;

/// Long enough for two attempts to write the largest object.
const WRITE_TIMEOUT: Duration = Duration::from_secs(120);
/// The attempts to update an object. Few are needed: the only other writer is the pass of an earlier coordinator, which
/// writes each object one time.
const ATTEMPTS_MAX: usize = 4;
/// The advice for a damaged object. Running `erase` again helps because a new erasure ends the pause after a failed
/// pass.
pub(crate) const REMEDY: &str =
    "restore it from a copy of the object store, or delete it if nothing needs it; then run `featuregrid erase` again";

#[derive(Clone, Copy)]
pub(crate) struct PassStore<'a> {
    pub(crate) objects: &'a dyn ObjectStore,
    pub(crate) runtime: &'a Handle,
    pub(crate) is_cancelled: &'a AtomicBool,
}

/// The result of examining one object.
#[derive(Default)]
pub(crate) struct ObjectReport {
    /// The number of records or entities that belong to the keys.
    pub(crate) found: u64,
    /// The number of others that contain the text of a key. Only a search counts them.
    pub(crate) mentions: u64,
    /// The object's new content; `None` in a search, or if nothing was found.
    pub(crate) replacement: Option<Vec<u8>>,
}

impl PassStore<'_> {
    pub(crate) fn require_running(self) -> anyhow::Result<()> {
        ensure!(!self.is_cancelled.load(Ordering::Relaxed), PastError::Cancelled);
        Ok(())
    }

    pub(crate) fn run<T, E: Into<anyhow::Error>>(
        self,
        request: impl Future<Output = Result<T, E>>,
    ) -> anyhow::Result<T> {
        self.require_running()?;
        self.runtime.block_on(request).map_err(Into::into)
    }

    pub(crate) fn damaged(self, key: &ObjectKey, why: impl Display) -> DamagedObject {
        DamagedObject::new(self.objects, key, format!("cannot be read: {why}"), REMEDY)
    }

    pub(crate) fn get(self, key: &ObjectKey, bytes: Option<Range<u64>>) -> anyhow::Result<Option<Bytes>> {
        Ok(self.run(read::get(self.objects, key, bytes))?.map(|object| Bytes::from_owner(object.bytes)))
    }

    pub(crate) fn delete(self, key: &ObjectKey) -> anyhow::Result<()> {
        self.run(write::delete(self.objects, key))
    }

    /// Returns false, and writes nothing, if the object no longer has this version.
    pub(crate) async fn replace(
        self,
        key: &ObjectKey,
        body: Arc<[u8]>,
        version: ObjectEtag,
    ) -> Result<bool, StoreTimeoutError> {
        let verdict = write::put(self.objects, key, body, PutCondition::Matches(version), WRITE_TIMEOUT).await?;
        let is_done = matches!(verdict, WriteVerdict::Done { .. });
        if is_done {
            // Only crash tests stop the process at this point.
            crash::at(CrashPoint::DuringErasureRewrite);
        }
        Ok(is_done)
    }

    /// Stores the replacement that `examine` returns. An object that is deleted meanwhile stays deleted.
    pub(crate) fn update(
        self,
        key: &ObjectKey,
        mut examine: impl FnMut(Bytes) -> anyhow::Result<ObjectReport>,
    ) -> anyhow::Result<ObjectReport> {
        for _ in 0..ATTEMPTS_MAX {
            let Some(object) = self.run(read::get(self.objects, key, None))? else {
                return Ok(ObjectReport::default());
            };
            let mut report = examine(Bytes::from_owner(object.bytes))?;
            let Some(body) = report.replacement.take() else { return Ok(report) };
            let is_replaced = self.run(self.replace(key, body.into(), object.etag))?;
            if is_replaced {
                return Ok(report);
            }
        }
        bail!("another writer has replaced it {ATTEMPTS_MAX} times")
    }
}

//! Keeps a copy right although erasures rewrite objects under their names (PROTOCOLS X R5).
//!
//! Invariant: the progress of erasures in a copy is not newer than any other of its objects. A restored cluster then
//! repeats what the copy lacks.

use std::collections::BTreeSet;
use std::sync::Arc;

use featuregrid_actors::ports::{ListedObject, ObjectKey};
use featuregrid_files::stored::control_log::read_control_log;
use featuregrid_object_store::object::ObjectStore;
use featuregrid_object_store::read::get;
use featuregrid_protocol::manifest::Manifest;
use featuregrid_protocol::position::offsets;

use super::transfer::ObjectTransfer;

/// The progress of the source, unless the target has the same. Objects of the target may then have erased records.
pub(super) async fn new_progress(
    transfer: &ObjectTransfer<'_>,
    listed: &[ListedObject],
) -> anyhow::Result<Option<Arc<[u8]>>> {
    let key = ObjectKey::ErasureProgress;
    if listed.iter().all(|listed| listed.key != key) {
        return Ok(None);
    }
    let copied = get(&*transfer.target, &key, None).await?.map(|object| object.bytes);
    let original = get(&*transfer.source, &key, None).await?.map(|object| object.bytes);
    Ok(original.filter(|original| Some(original) != copied.as_ref()))
}

/// Whether the copied segments may lack records that the copied snapshots have yet to apply to other entities. Segments
/// are rewritten when all snapshots have passed the erasure.
pub(super) async fn have_overtaken(
    source: &dyn ObjectStore,
    copied: &[Manifest],
    objects: &BTreeSet<ObjectKey>,
) -> anyhow::Result<bool> {
    if !objects.iter().any(|key| matches!(key, ObjectKey::Segment(..) | ObjectKey::DerivedSegment(..))) {
        return Ok(false);
    }
    let Some(now) = read_control_log(source).await? else { return Ok(false) };
    // An empty partition has no position, whatever its offset in an erasure is.
    let read = BTreeSet::from_iter(now.log.current(&now.manifests).flat_map(|manifest| manifest.positions.keys()));
    let passed = |manifest: &Manifest| {
        let reached = offsets(&manifest.positions);
        let mut erasures = now.log.served().erasures.all().iter();
        erasures.rposition(|erasure| read.iter().all(|it| reached.get(**it) >= erasure.at.get(**it)))
    };
    Ok(now.log.current(&now.manifests).map(passed).min() > copied.iter().map(passed).min())
}

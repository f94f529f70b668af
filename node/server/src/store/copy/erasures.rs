//! Keeps a copy of the store consistent although erasures rewrite objects in place (`docs/internals/protocols.md`,
//! section X, rule R5).
//!
//! Objects are copied from a *source* store to a *target* store, which may have them from an earlier run. An *erasure*
//! removes the records of some keys by rewriting objects under their old names. So an object that the target already
//! has may have to be copied again.
//!
//! *Segments* hold the logs of tables and derived sources, and a *manifest* describes the snapshot of one key range.
//!
//! Invariant: the record of erasure progress in a copy is not newer than any other of its objects. A restored cluster
//! then repeats the rewrites that the copy lacks.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Instant;

use featuregrid_actors::ports::{ListedObject, ObjectKey};
use featuregrid_files::stored::control_log::read_control_log;
use featuregrid_object_store::object::ObjectStore;
use featuregrid_object_store::read::get;
use featuregrid_protocol::codec;
use featuregrid_protocol::erasure::ErasureProgress;
use featuregrid_protocol::manifest::Manifest;
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::position::offsets;
use featuregrid_protocol::time::Span;

use super::transfer::ObjectTransfer;

/// The tolerance when ages are compared. A store's times are imprecise, and a source that is itself a copy was written
/// in another order.
const AGE_MARGIN: Span = Span::seconds(300);

/// Tells from a listing of the source which objects an erasure may have rewritten since the target got them.
pub(super) struct RewriteWindow {
    /// The source's record of erasure progress, unless the target has the same.
    pub(super) new_progress: Option<Arc<[u8]>>,
    /// The age of the first erasure that the target may lack, by the source's clock. A rewritten object is younger.
    /// `None` if there are no rewrites to copy.
    erasure_age: Option<Span>,
    /// When `erasure_age` was measured, at the earliest.
    listing_began: Instant,
}

impl RewriteWindow {
    /// `plan` must be at least as new as `listed`.
    pub(super) async fn read(
        transfer: &ObjectTransfer<'_>,
        plan: &Plan,
        listed: &[ListedObject],
        listing_began: Instant,
    ) -> anyhow::Result<Self> {
        let age_of = |key: ObjectKey| listed.iter().find(|listed| listed.key == key).map(|listed| listed.age);
        let key = ObjectKey::ErasureProgress;
        let copied = get(&*transfer.target, &key, None).await?.map(|object| object.bytes);
        let original = get(&*transfer.source, &key, None).await?.map(|object| object.bytes);
        let new_progress = original.filter(|original| Some(original) != copied.as_ref());

        let target_progress: ErasureProgress = copied.and_then(|bytes| codec::decode(&bytes).ok()).unwrap_or_default();
        // `rewritten` is the last erasure whose rewrites the target has.
        let first_lacking = plan.erasures.all().iter().find(|erasure| erasure.index > target_progress.rewritten);
        let erasure_age = match first_lacking {
            Some(erasure) if new_progress.is_some() => age_of(ObjectKey::Control(erasure.index)),
            // The target has all erasures, or the source has made no progress since the last copy.
            _ => None,
        };
        Ok(Self { new_progress, erasure_age, listing_began })
    }

    /// Whether an erasure may have rewritten this object since it was copied.
    pub(super) fn includes(&self, object: &ListedObject) -> bool {
        // Segments always count. If the source is itself a restored copy, they were written before its control log, and
        // so look older than any erasure.
        let is_segment = object.key.has_segments();
        // Only an object that is younger than the erasure can have been rewritten by it. The object may come from a
        // later listing, so the erasure's age is brought up to date first.
        let elapsed = Span::from(self.listing_began.elapsed());
        self.erasure_age.is_some_and(|age| is_segment || object.age <= age + elapsed + AGE_MARGIN)
    }
}

/// Whether an erasure may have rewritten the segments too early for the `copied` snapshots.
///
/// An erased record may also count for other entities, so it is removed from the segments only when all snapshots
/// include it. For example, a snapshot is copied at offset 90. The source's snapshots then pass an erasure at 100, and
/// record 95 is removed before its segment is copied. A restore would replay from 90, and miss that record.
pub(super) async fn have_overtaken(
    source: &dyn ObjectStore,
    copied: &[Manifest],
    objects: &BTreeSet<ObjectKey>,
) -> anyhow::Result<bool> {
    if !objects.iter().any(ObjectKey::has_segments) {
        return Ok(false);
    }

    let Some(cluster) = read_control_log(source).await? else { return Ok(false) };
    // Only partitions in which some snapshot has a position are compared. An empty partition has none, and would never
    // seem to pass.
    let partitions =
        BTreeSet::from_iter(cluster.log.current(&cluster.manifests).flat_map(|manifest| manifest.positions.keys()));
    // The index of the last erasure that a snapshot has passed in all partitions.
    let last_passed = |manifest: &Manifest| {
        let reached = offsets(&manifest.positions);
        let mut erasures = cluster.log.served().erasures.all().iter();
        erasures.rposition(|erasure| {
            let mut awaited = partitions.iter().filter(|partition| erasure.awaits(***partition));
            awaited.all(|partition| reached.get(**partition) >= erasure.at.get(**partition))
        })
    };

    // The minimum is the last erasure that all snapshots have passed. `None` (no erasure) is less than any index.
    let passed_by_current = cluster.log.current(&cluster.manifests).map(last_passed).min();
    let passed_by_copied = copied.iter().map(last_passed).min();
    Ok(passed_by_current > passed_by_copied)
}

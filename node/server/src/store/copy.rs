//! Makes a copy of the store of a running cluster (`docs/internals/protocols.md`, section B, rule R10).
//!
//! The cluster keeps writing meanwhile, so the order of the reads matters: each copied object must be at least as new
//! as the objects that refer to it. Also, the *control log*, which has an entry and a decision for each change of the
//! cluster, must not grow while the objects are chosen.
//!
//! One attempt is called a *round*, and has these steps:
//!
//! 1. List the source.
//! 2. Read the *manifest* of each key range, and copy the snapshot *parts* that it names.
//! 3. Read the other small objects that the cluster *replaces* under their keys. Among them are the *bookmarks* and the
//!    *coverage*, which record how far the event history is written.
//! 4. List the source again. If the cluster has changed, begin a new round, which skips what is already copied.
//! 5. Copy the remaining objects, such as the *segments* that hold the logs of tables and derived sources.
//! 6. Copy the history files and the sink files.
//! 7. Write the manifests and the other replaced objects.
//!
//! After a complete round, the copy is verified. A cleanup then deletes what only an earlier copy needed.
//!
//! `target` checks and marks the receiving store, `transfer` moves objects, and `finished` shows the copy as it will be
//! after the cleanup. `erasures` handles the objects that erasures rewrite, and `verified` finds what an earlier run
//! has checked. `divergence` finds out whether an earlier copy has another past. `dated` copies history files and sink
//! files day by day; all other objects are called *undated*.

mod dated;
mod divergence;
mod erasures;
mod target;
mod transfer;
mod verified;
mod finished;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use featuregrid_actors::ports::{ListedObject, ObjectKey, ObjectPrefix};
use featuregrid_archive::VerifiedFiles;
use featuregrid_archive::catalog::folders::list_undated;
use featuregrid_files::stored::control_log::read_control_log;
use featuregrid_files::stored::manifests::read_manifests;
use featuregrid_object_store::bulk::delete_all;
use featuregrid_object_store::object::ObjectStore;
use featuregrid_object_store::open::open;
use featuregrid_object_store::read::{get_all, list};
use featuregrid_object_store::settings::{StoreLocation, StoreSettings};
use featuregrid_protocol::codec;
use featuregrid_protocol::lease::{Lease, LeaseState};
use featuregrid_protocol::manifest::Manifest;
use featuregrid_protocol::node_record::NodeRecord;
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::range::RangeId;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};

use self::dated::DatedFiles;
use self::erasures::RewriteWindow;
use self::finished::FinishedCopy;
use self::target::CopyTarget;
pub use self::transfer::CopyProgress;
use self::transfer::{OBJECTS_MAX, ObjectTransfer};
use super::{require_restorable, verify_store};
use crate::cluster::snapshots::inventory::{self, InventoryError};

/// The maximum number of rounds. Repeated rounds copy little. An import or a split of ranges causes two or three
/// repeats.
const ROUNDS_MAX: usize = 30;
/// Lets a running cluster finish the writes that the last round has caught halfway.
const ROUND_DELAY: Duration = Duration::from_millis(500);
/// Apparent damage from a race is gone after another round, so damage that is found again is real.
const VERIFICATIONS_MAX: usize = 2;
/// How many manifests of one range are tried, because a compaction may replace their parts before they are copied.
const MANIFESTS_MAX: usize = 5;

type ObjectBodies = BTreeMap<ObjectKey, Arc<[u8]>>;

/// The report of a completed copy, which is intact if `damage` is empty.
#[derive(Debug)]
pub struct CopyReport {
    /// The number of objects in the copy.
    pub objects: u64,
    /// Objects of an earlier copy that the source no longer has.
    pub deleted: u64,
    pub damage: Vec<String>,
}

/// The result of a round that need not be repeated.
struct CopiedRound {
    /// The undated objects that belong to the copy.
    objects: BTreeSet<ObjectKey>,
    dated: DatedFiles,
    /// The source's `ends/history`, which is written only after the verification.
    coverage: Option<Arc<[u8]>>,
}

/// Makes a copy, continues an interrupted one, or refreshes an earlier one. No object is deleted unless the copy is
/// intact without it.
///
/// # Errors
/// A store is unsuitable or does not answer. The copy is then as it was, or is marked as incomplete.
pub async fn copy_store(
    from: &StoreSettings,
    to: &StoreSettings,
    progress: &CopyProgress,
) -> anyhow::Result<CopyReport> {
    let no_cluster =
        || format!("{} does not contain a cluster; check the bucket and the prefix, or the folder", from.location);
    ensure!(
        !from.location.overlaps(&to.location),
        "{} and {} overlap; choose a separate prefix or folder for the copy",
        from.location,
        to.location
    );
    // Opening a folder creates it.
    ensure!(!matches!(&from.location, StoreLocation::Folder(path) if !path.is_dir()), no_cluster());

    let source = open(from).await?;
    let log = require_restorable(&source).await?.with_context(no_cluster)?.log;
    let cluster = log.cluster;
    let mut plan = Arc::clone(&log.history.latest().plan);
    drop(log);

    let listing_began = Instant::now();
    let (mut target, present) = CopyTarget::open(open(to).await?, &source, cluster, &plan).await?;
    // The files that an earlier run has checked, which the verification need not read again.
    let mut verified = verified::read(&*target.store, &present, listing_began.elapsed()).await?;
    let transfer = ObjectTransfer::new(source, Arc::clone(&target.store), &present, progress);

    let mut verifications = 0;
    for _ in 0..ROUNDS_MAX {
        let Some(round) = copy_round(&transfer, &mut target, &mut plan, &mut verified).await? else {
            tokio::time::sleep(ROUND_DELAY).await;
            continue;
        };
        let CopiedRound { objects, dated, coverage } = round;
        let mut unused = dated.unused;
        unused.extend(dated.merged);
        unused.extend(&transfer.present() - &objects);
        // Verify the copy as it will be after the cleanup, before deleting anything.
        let hidden = unused.iter().cloned().chain([ObjectKey::CopyRecord]).collect();

        // Objects that were not copied because they failed their checks.
        let mut damage = transfer.unrefreshed();
        progress.set_verifying(true);
        let cleaned = FinishedCopy::preview(Arc::clone(&target.store), hidden, coverage.clone());
        verify_store(&cleaned, &verified, &mut |line| damage.push(line)).await?;
        progress.set_verifying(false);
        verifications += 1;

        if damage.is_empty() {
            if let Some(coverage) = coverage {
                transfer.write(&ObjectKey::HistoryCoverage, coverage).await?;
            }
        } else if verifications < VERIFICATIONS_MAX {
            tokio::time::sleep(ROUND_DELAY).await;
            continue;
        } else {
            // The damage is real. Report it, and delete nothing.
            unused.clear();
        }

        delete_all(&*target.store, &unused).await?;
        target.mark_complete().await?;
        return Ok(CopyReport { objects: objects.len() as u64 + dated.count, deleted: unused.len() as u64, damage });
    }
    bail!(
        "{} has changed its definitions or ranges during each of {ROUNDS_MAX} attempts; try again later",
        from.location
    )
}

/// Runs one round. Returns `None` if the cluster has changed too much meanwhile. Brings `plan` up to date, and removes
/// from `verified` what the source has lost.
async fn copy_round(
    transfer: &ObjectTransfer<'_>,
    target: &mut CopyTarget,
    plan: &mut Arc<Plan>,
    verified: &mut VerifiedFiles,
) -> anyhow::Result<Option<CopiedRound>> {
    let source = &*transfer.source;
    let listing_began = Instant::now();
    let first_listing = list_undated(source).await?;
    update_plan(source, &first_listing, plan).await?;
    // Tells which objects an erasure may have rewritten since they were copied.
    let rewrites = RewriteWindow::read(transfer, plan, &first_listing, listing_began).await?;

    let ranges = inventory::current_ranges(&first_listing).into_iter().map(|(range, _)| copy_parts(transfer, range));
    let manifests: Vec<Manifest> = stream::iter(ranges).buffer_unordered(OBJECTS_MAX).try_collect().await?;
    // `objects` collects the keys that belong to the copy, and `replaced` the bodies to write at the end of the round.
    let mut objects = BTreeSet::new();
    let mut replaced = ObjectBodies::new();
    for manifest in &manifests {
        objects.extend(manifest.parts.iter().map(|part| ObjectKey::of_part(manifest, part)));
        replaced.insert(ObjectKey::Manifest(manifest.range), codec::encode(manifest)?.into());
    }

    // Bookmarks and the coverage are read before the files that they count are listed.
    let others = first_listing.iter().map(|listed| listed.key.clone()).filter(is_small_and_replaced);
    let others = others.filter(|key| !replaced.contains_key(key)).collect();
    replaced.extend(get_all(source, others).await?);
    // Fix the ends of the history. Later files may depend on changes of the definitions that this round lacks.
    let mut dated = DatedFiles::open(transfer, plan).await?;

    // Repeat the round if the set of control entries, ranges or bookmarks has changed since the first listing.
    let second_listing = list_with_referents(source).await?;
    let control = list(source, ObjectPrefix::Control).await?;
    if stable_keys(first_listing.iter()) != stable_keys(second_listing.iter().chain(&control)) {
        return Ok(None);
    }

    let leases = read_leases(source, &second_listing).await?;
    target.mark_incomplete(leases.keys()).await?;
    replaced.extend(leases.into_iter().map(|(key, lease)| (key, released(lease))));

    copy_remaining(transfer, second_listing, &rewrites, &mut objects).await?;

    // An erasure may have removed records from the segments that the copied snapshots still need.
    if erasures::have_overtaken(source, &manifests, &objects).await? {
        return Ok(None);
    }
    let is_history_gapless = dated.copy(transfer, &rewrites, &verified.history).await?;
    if !is_history_gapless {
        return Ok(None);
    }

    read_history_starts(source, plan, &dated, &mut replaced, verified).await?;
    verified.objects.retain(|key| objects.contains(key));

    // The erasure progress advances only if all rewritten objects were copied. Otherwise the earlier record stays.
    if let Some(body) = rewrites.new_progress
        && transfer.unrefreshed().is_empty()
    {
        replaced.insert(ObjectKey::ErasureProgress, body);
    }
    if first_listing.iter().any(|listed| listed.key == ObjectKey::ErasureProgress) {
        objects.insert(ObjectKey::ErasureProgress);
    }
    objects.extend(replaced.keys().cloned());

    // The caller writes the coverage, and only if the copy passes the verification.
    let coverage = replaced.remove(&ObjectKey::HistoryCoverage);
    let writes = replaced.iter().map(|(key, body)| transfer.write(key, Arc::clone(body)));
    stream::iter(writes).buffer_unordered(OBJECTS_MAX).try_collect::<()>().await?;
    Ok(Some(CopiedRound { objects, dated, coverage }))
}

/// Reads `plan` again if `listing` has a later decision, which may have changed the definitions.
async fn update_plan(source: &dyn ObjectStore, listing: &[ListedObject], plan: &mut Arc<Plan>) -> anyhow::Result<()> {
    if listing.iter().any(|listed| matches!(listed.key, ObjectKey::Decision(index) if index > plan.index))
        && let Some(cluster) = read_control_log(source).await?
    {
        *plan = Arc::clone(&cluster.log.history.latest().plan);
    }
    Ok(())
}

async fn read_leases(source: &dyn ObjectStore, listing: &[ListedObject]) -> anyhow::Result<ObjectBodies> {
    let lease_keys = listing.iter().map(|listed| listed.key.clone()).filter(|key| matches!(key, ObjectKey::Lease(_)));
    let leases = get_all(source, lease_keys.collect()).await?;
    Ok(leases)
}

/// Adds to `replaced` the record of where each history starts, and uses that record to tell expired files from lost
/// ones.
///
/// Call this after the history files are copied. The cluster raises a start before it deletes the old files, so the
/// record then explains every file that has expired during the round.
async fn read_history_starts(
    source: &dyn ObjectStore,
    plan: &Plan,
    dated: &DatedFiles,
    replaced: &mut ObjectBodies,
    verified: &mut VerifiedFiles,
) -> anyhow::Result<()> {
    replaced.extend(get_all(source, vec![ObjectKey::HistoryStarts]).await?);
    let starts = replaced.get(&ObjectKey::HistoryStarts).and_then(|body| codec::decode(body).ok());
    // A file that only the copy has, and that has not expired, was lost by the source. Have the verification check that
    // partition again, so that it reports the loss.
    dated.distrust_losses(plan, &starts.unwrap_or_default(), &mut verified.history);
    Ok(())
}

/// Transfers the write-once objects and the possibly large (*data*) objects of `listing`. Adds their keys to `objects`,
/// unless the source has deleted them meanwhile.
async fn copy_remaining(
    transfer: &ObjectTransfer<'_>,
    listing: Vec<ListedObject>,
    rewrites: &RewriteWindow,
    objects: &mut BTreeSet<ObjectKey>,
) -> anyhow::Result<()> {
    let is_pending = |listed: &ListedObject| match listed.key {
        // Already copied with their manifests.
        ObjectKey::Part(..) => false,
        ref key => key.is_write_once() || key.is_data(),
    };
    let mut pending: Vec<ListedObject> = listing.into_iter().filter(is_pending).collect();
    // Segments are copied first: they are deleted an hour after they were consumed, and all other objects much later.
    pending.sort_by_key(|listed| !listed.key.has_segments());

    let copies = pending.iter().map(|listed| transfer.update(listed, transfer.copied_bytes(&listed.key), rewrites));
    let found: Vec<bool> = stream::iter(copies).buffered(OBJECTS_MAX).try_collect().await?;
    for (listed, was_found) in pending.into_iter().zip(found) {
        if was_found {
            objects.insert(listed.key);
        }
    }
    Ok(())
}

/// Lists the undated objects, including all that they refer to.
///
/// An object must be listed after those that refer to it, or it may be missed if both are written meanwhile. The usual
/// order violates that for a *fill* (stored lookups of past events), whose blocks come before its index. So the blocks
/// are listed a second time. Table logs already come after the derived segments that refer to them.
async fn list_with_referents(source: &dyn ObjectStore) -> anyhow::Result<Vec<ListedObject>> {
    let mut listing = list_undated(source).await?;
    if listing.iter().any(|listed| matches!(listed.key, ObjectKey::FillIndex(..))) {
        let is_block = |listed: &ListedObject| matches!(listed.key, ObjectKey::LookupBlock(..));
        listing.retain(|listed| !is_block(listed));
        listing.extend(list(source, ObjectPrefix::Lookups).await?.into_iter().filter(is_block));
    }
    Ok(listing)
}

/// Transfers the snapshot parts of a range, and returns their manifest. If a part stays missing, the verification
/// reports it.
async fn copy_parts(transfer: &ObjectTransfer<'_>, range: RangeId) -> anyhow::Result<Manifest> {
    let source = &*transfer.source;
    let mut attempts = 0;
    loop {
        let mut stored = read_manifests(source, &[range]).await?;
        if let Some((key, error)) = stored.undecodable.pop_first() {
            return Err(InventoryError::Damaged(key, source.location(), error).into());
        }
        let gone = || format!("{}/{} was deleted during the copy", source.location(), ObjectKey::Manifest(range));
        let manifest = stored.readable.remove(&range).with_context(gone)?;

        let mut has_all = true;
        for part in &manifest.parts {
            let key = ObjectKey::of_part(&manifest, part);
            if transfer.copied_bytes(&key).is_none() {
                let was_found = transfer.copy(&key, part.bytes).await?;
                has_all &= was_found;
            }
        }

        attempts += 1;
        if has_all || attempts == MANIFESTS_MAX {
            return Ok(manifest);
        }
    }
}

/// Whether an object is a small mutable record that is read along with the manifests. Leases and the starts of the
/// history are read later, and the progress of erasures earlier. If the source is itself a copy, its copy record is
/// skipped.
fn is_small_and_replaced(key: &ObjectKey) -> bool {
    !key.is_write_once()
        && !key.is_data()
        && !matches!(
            key,
            ObjectKey::Lease(_) | ObjectKey::HistoryStarts | ObjectKey::ErasureProgress | ObjectKey::CopyRecord
        )
}

/// The keys that must stay the same during a round; otherwise the round is repeated.
fn stable_keys<'l>(listed: impl Iterator<Item = &'l ListedObject>) -> BTreeSet<&'l ObjectKey> {
    let is_counted = |key: &&ObjectKey| {
        matches!(
            key,
            ObjectKey::Control(_)
                | ObjectKey::Decision(_)
                | ObjectKey::Manifest(_)
                | ObjectKey::Bookmark(_)
                | ObjectKey::ReplayMarks(..)
        )
    };
    listed.map(|listed| &listed.key).filter(is_counted).collect()
}

/// Marks a lease as released, since no node holds a lease in the copy. The lease's positions are dropped, because the
/// copied manifests have them. A damaged lease is left as it is.
fn released(stored: Arc<[u8]>) -> Arc<[u8]> {
    let release = |lease| codec::encode(&Lease { state: LeaseState::Released, record: NodeRecord::default(), ..lease });
    codec::decode(&stored).and_then(release).map_or(stored, Into::into)
}

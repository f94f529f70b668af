//! Transfers the *dated* files: history files and sink files, which are stored in one folder per day. They are copied a
//! few days at a time, because all their names may not fit into memory.

use std::collections::{BTreeMap, BTreeSet};

use featuregrid_actors::ports::{ListedObject, ObjectKey, ObjectPrefix};
use featuregrid_archive::catalog::folders::{DATED, day_folders, list_folders};
use featuregrid_archive::catalog::{LISTINGS_MAX, SourceHistory};
use featuregrid_archive::merged_file::{find_merged, remove_replaced};
use featuregrid_protocol::history::{HistoryCoverage, HistoryFileName, HistoryFileStart, HistoryStarts};
use featuregrid_protocol::plan::Plan;
use futures_util::future::try_join;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};

use super::erasures::RewriteWindow;
use super::transfer::{OBJECTS_MAX, ObjectTransfer};

/// The dated files of one *round*, which is one attempt to copy the store.
pub(super) struct DatedFiles {
    /// The history catalog of each event source, as of `open`.
    histories: BTreeMap<String, SourceHistory>,
    /// The oldest history file in the original store, by source and partition.
    oldest: BTreeMap<(String, u32), HistoryFileStart>,
    /// The number of files that belong to the copy.
    pub(super) count: u64,
    /// The files of the target that do not belong to the copy.
    pub(super) unused: Vec<ObjectKey>,
    /// Further such files, whose records the copy has in merged files.
    pub(super) merged: Vec<ObjectKey>,
}

enum BatchOutcome {
    Complete,
    /// Compaction has replaced listed files, so the batch must be listed again.
    Merged,
    /// The round must be repeated.
    Outdated,
}

impl DatedFiles {
    /// Records where the history ends now. Later files are not copied, because they may depend on changes of the
    /// definitions that the round lacks.
    pub(super) async fn open(transfer: &ObjectTransfer<'_>, plan: &Plan) -> anyhow::Result<Self> {
        let mut histories = BTreeMap::new();
        for (_, source) in plan.sources.stored() {
            let name = source.stored_name();
            histories.insert(name.to_owned(), SourceHistory::open(&transfer.source, name, Some(plan)).await?);
        }
        Ok(Self { histories, oldest: BTreeMap::new(), count: 0, unused: Vec::new(), merged: Vec::new() })
    }

    /// Transfers the files. `verified` tells how far an earlier run has checked the history. Returns `false` if a
    /// history file was deleted meanwhile, which would leave a gap in the copy.
    pub(super) async fn copy(
        &mut self,
        transfer: &ObjectTransfer<'_>,
        rewrites: &RewriteWindow,
        verified: &HistoryCoverage,
    ) -> anyhow::Result<bool> {
        let mut folders = BTreeSet::new();
        for store in [&transfer.source, &transfer.target] {
            for dated in &DATED {
                folders.extend(day_folders(&**store, dated).await?);
            }
        }

        for batch in Vec::from_iter(folders).chunks(LISTINGS_MAX) {
            loop {
                match self.copy_folders(transfer, rewrites, verified, batch).await? {
                    BatchOutcome::Complete => break,
                    BatchOutcome::Merged => {}
                    BatchOutcome::Outdated => return Ok(false),
                }
            }
        }
        Ok(true)
    }

    /// Like `copy`, for one batch of day folders.
    async fn copy_folders(
        &mut self,
        transfer: &ObjectTransfer<'_>,
        rewrites: &RewriteWindow,
        verified: &HistoryCoverage,
        batch: &[ObjectPrefix],
    ) -> anyhow::Result<BatchOutcome> {
        let (mut originals, copies) =
            try_join(list_folders(&*transfer.source, batch), list_folders(&*transfer.target, batch)).await?;
        originals.sort_by(|one, other| one.key.cmp(&other.key));
        remove_replaced(&mut originals, |listed| listed.key.history_name());
        originals.retain(|listed| self.includes(&listed.key));
        let names = originals.iter().filter_map(|listed| listed.key.history_name());
        let merged = Vec::from_iter(names.filter(|name| name.last_original.is_some()).cloned());
        if merged.iter().any(|name| self.reaches_beyond_end(name)) {
            return Ok(BatchOutcome::Outdated);
        }
        let mut copied_sizes: BTreeMap<ObjectKey, u64> =
            copies.into_iter().map(|listed| (listed.key, listed.bytes)).collect();

        let update = async |listed: &ListedObject| match (&listed.key, copied_sizes.get(&listed.key)) {
            // The file is missing from the copy, but counts as verified, so the final verification will skip it.
            // `refresh` checks the file while copying it.
            (ObjectKey::History(name), None) if is_verified(name, verified) => {
                transfer.refresh(&listed.key, listed.bytes).await
            }
            // Skips a file that the copy has, unless `rewrites` shows that an erasure may have changed it since.
            (_, copied_bytes) => transfer.update(listed, copied_bytes.copied(), rewrites).await,
        };
        let updates = stream::iter(&originals).map(|listed| Box::pin(update(listed)));
        // For each original, `false` means that it was deleted after the listing.
        let found: Vec<bool> = updates.buffered(OBJECTS_MAX).try_collect().await?;

        let mut gone = originals.iter().zip(&found).filter(|(_, was_found)| !**was_found);
        if let Some(name) = gone.find_map(|(listed, _)| listed.key.history_name()) {
            let is_merged = find_merged(&*transfer.source, name).await?.is_some();
            return Ok(if is_merged { BatchOutcome::Merged } else { BatchOutcome::Outdated });
        }

        for (listed, was_found) in originals.into_iter().zip(found) {
            if let ObjectKey::History(name) = &listed.key {
                self.oldest.entry((name.source.clone(), name.partition)).or_insert(name.start());
            }
            if was_found {
                copied_sizes.remove(&listed.key);
                self.count += 1;
            }
        }
        // The remaining files have no original.
        for key in copied_sizes.into_keys() {
            let is_merged = key.history_name().is_some_and(|name| {
                let next_merged = merged.get(merged.partition_point(|earlier| earlier < name));
                next_merged.is_some_and(|merged| merged.replaces(name))
            });
            if is_merged { self.merged.push(key) } else { self.unused.push(key) }
        }
        Ok(BatchOutcome::Complete)
    }

    /// Whether a merged file has records that were written after `open`, and that the copied logs may lack.
    fn reaches_beyond_end(&self, merged: &HistoryFileName) -> bool {
        let from = merged.last_original.unwrap_or(merged.from);
        !self.includes(&ObjectKey::History(HistoryFileName { from, ..merged.clone() }))
    }

    /// Whether a file belongs to the copy: any sink file, or a history file within the ends that `open` has recorded.
    fn includes(&self, key: &ObjectKey) -> bool {
        let ObjectKey::History(name) = key else { return true };
        self.histories.get(&name.source).is_some_and(|history| history.partition(name.partition).includes(name.start()))
    }

    /// Examines the history files that only the copy has. A file from before the start of its history has simply
    /// expired. Any other file was lost by the original store, so its partition is removed from `verified`. The
    /// verification then reports the loss, and the file stays in the copy.
    pub(super) fn distrust_losses(&self, plan: &Plan, starts: &HistoryStarts, verified: &mut HistoryCoverage) {
        for key in &self.unused {
            let ObjectKey::History(name) = key else { continue };
            let oldest = self.oldest.get(&(name.source.clone(), name.partition)).copied();
            let start = starts.get(&name.source, name.partition).or(oldest);
            let is_table = plan.sources.id_of_stored(&name.source).is_some_and(|id| plan.sources.has_table_log(id));
            // The history of a table never expires.
            let has_expired = !is_table && start.is_some_and(|start| name.start() < start);
            if !has_expired && let Some(source) = verified.sources.get_mut(&name.source) {
                source.ends.remove(&name.partition);
            }
        }
    }
}

fn is_verified(file: &HistoryFileName, verified: &HistoryCoverage) -> bool {
    verified.sources.get(&file.source).is_some_and(|source| file.from < source.end(file.partition))
}

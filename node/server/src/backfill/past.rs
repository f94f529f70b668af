//! Finds out what the event history and the log still have of a source.

use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use anyhow::bail;
use featuregrid_actors::backfill::{PartitionPast, RetainedLog};
use featuregrid_base::log::backoff::OutagePolicy;
use featuregrid_object_store::read::StoreTimeoutError;
use featuregrid_protocol::control::ActivationPoint;
use featuregrid_protocol::history::HistoryFileMetadata;
use featuregrid_protocol::ids::ViewId;
use featuregrid_protocol::ids::{PartitionId, SourceId};
use featuregrid_protocol::plan::{Plan, SourcePlan};
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::time::Timestamp;
use futures_util::{StreamExt, stream};

use super::context::{BackfillContext, ChangeError};
use crate::history::HistoryChain;
use crate::history::stored::{HistoryListing, ListedHistoryFile, list_history};
use crate::ingest::log_start::first_timestamps;

/// Footers that are requested at a time.
const FOOTERS_MAX: usize = 32;
const RESTORE_TIMEOUT: Duration = Duration::from_secs(30);

/// The past of all sources, as of one moment.
pub(super) struct PastEvents<'c> {
    context: &'c BackfillContext,
    /// How far the node's replicas have read.
    pub(super) reached: ActivationPoint,
    pub(super) files: HistoryListing,
    /// The views that have rejected a row.
    pub(super) rejecting: BTreeSet<ViewId>,
}

impl<'c> PastEvents<'c> {
    pub(super) async fn list(context: &'c BackfillContext, served: &Plan) -> Result<Self, ChangeError> {
        let restored = context.router.replicas().wait_until(|view| !view.fed().is_empty());
        let view = tokio::time::timeout(RESTORE_TIMEOUT, restored).await.map_err(|_| ChangeError::NoReplica)?;
        let positions = context.router.positions(&view.fed(), &OffsetVector::default()).await;
        if positions.is_empty() {
            return Err(ChangeError::NoReplica);
        }
        let reached = ActivationPoint::furthest(positions.values().flatten());
        let counters =
            positions.values().flat_map(|range| range.values()).flat_map(|position| &position.counters.views);
        let rejecting = counters.filter(|(_, counters)| counters.rejected > 0).map(|(view, _)| *view).collect();
        Ok(Self { context, reached, rejecting, files: list_history(&*context.objects, served).await? })
    }

    fn max(&self, partition: PartitionId) -> Timestamp {
        self.reached.maxima.get(&partition).copied().unwrap_or(Timestamp::MIN)
    }

    /// T of a source.
    pub(super) fn clock(&self, id: SourceId, source: &SourcePlan) -> Timestamp {
        let own = self.reached.maxima.iter().filter(|(partition, _)| partition.source() == id);
        own.map(|(_, max)| *max).fold(source.past.clock_floor, Timestamp::max)
    }

    /// How each partition is read if no event before `from` is needed.
    pub(super) async fn find(
        &self,
        (id, source): (SourceId, &SourcePlan),
        from: Timestamp,
        allow_gap: bool,
    ) -> Result<BTreeMap<PartitionId, PartitionPast>, ChangeError> {
        let mut found = BTreeMap::new();
        for (partition, log) in self.retained_logs(id, source).await? {
            if let Some(why) = self.context.ingest.progress.halted(partition) {
                return Err(ChangeError::Refused(format!("a backfill cannot end while a partition is halted: {why}")));
            }
            // By then, the ids of all skipped events have expired.
            let skip_before = from.min(self.max(partition)) - source.id_retention();
            let mut footers = Vec::new();
            match self.read_footers((partition, source), log, skip_before, &mut footers).await {
                Err(error) if error.is::<StoreTimeoutError>() => return Err(error.into()),
                Err(error) if !allow_gap => {
                    return Err(ChangeError::Refused(format!(
                        "{error:#}; restore it from a copy of the object store, or add --allow-gap to continue without the events up to there"
                    )));
                }
                _ => footers.reverse(),
            }
            found.insert(partition, PartitionPast::find(&footers, log, skip_before));
        }
        Ok(found)
    }

    async fn retained_logs(
        &self,
        id: SourceId,
        source: &SourcePlan,
    ) -> Result<Vec<(PartitionId, RetainedLog)>, ChangeError> {
        let log = Arc::clone(&self.context.ingest.log);
        let progress = &self.context.ingest.progress;
        let own: Vec<PartitionId> = progress.partitions().into_iter().filter(|it| it.source() == id).collect();
        let request = move || {
            let earliest = own.iter().map(|partition| Ok((*partition, log.bounds(*partition)?.earliest)));
            let earliest = OffsetVector(earliest.collect::<Result<_, _>>()?);
            Ok((first_timestamps(&*log, &earliest)?, earliest))
        };
        let (logged, earliest) = OutagePolicy::Fail.spawn_request(request).await?;
        let retained = |(partition, earliest)| {
            let by_log = logged.get(&partition).map_or(Timestamp::MIN, |logged| *logged + source.max_skew);
            let newest_deleted = by_log.min(self.max(partition));
            (partition, RetainedLog { begin: progress.start_offset(partition), earliest, newest_deleted })
        };
        Ok(earliest.0.into_iter().map(retained).collect())
    }

    /// Adds the footers of consecutive files, newest first. An error names the first one that is damaged or gone.
    async fn read_footers(
        &self,
        (partition, source): (PartitionId, &SourcePlan),
        log: RetainedLog,
        skip_before: Timestamp,
        footers: &mut Vec<HistoryFileMetadata>,
    ) -> anyhow::Result<()> {
        let store = &self.context.objects;
        let files: &[ListedHistoryFile] = self.files.get(&partition).map_or(&[], |files| files);
        let requests: Vec<_> = files.iter().rev().map(|file| file.footer(&**store)).collect();
        let mut older = pin!(stream::iter(requests).buffered(FOOTERS_MAX));
        while let Some(footer) = older.next().await.transpose()? {
            let end = match footers.last() {
                Some(later) => Some(later.from.next),
                // The log has no substitute for a lost last file, which only the bookmark shows.
                None if log.earliest > footer.to.next => {
                    HistoryChain::find(Arc::clone(store), &source.name, partition).await?.map(|chain| chain.end().next)
                }
                None => None,
            };
            if end.is_some_and(|end| end > footer.to.next) {
                bail!("{}/history/{} is gone", store.location(), footer.to.file(&source.name, partition));
            }
            footers.push(footer);
            if footer.from.max < skip_before {
                break;
            }
        }
        Ok(())
    }
}

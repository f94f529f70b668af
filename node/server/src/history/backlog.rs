//! Records which events the topics had before the first start, for training sets.

use featuregrid_actors::ports::ObjectKey;
use featuregrid_object_store::object::ObjectStore;
use featuregrid_object_store::record::get_or_create;
use featuregrid_protocol::history::FirstBacklog;
use featuregrid_protocol::plan::Plan;

use crate::state::progress::IngestProgress;

/// Stores the end offset of each topic partition that already has records. Must be called when a new cluster has first
/// sampled the ends of its log, and only then.
pub(crate) async fn record_backlog(store: &dyn ObjectStore, plan: &Plan, progress: &IngestProgress) {
    let mut backlog = FirstBacklog::default();
    for (partition, end) in progress.last_log_end_sample().map(|sample| sample.ends.0).unwrap_or_default() {
        // Tables and derived sources are read from segments in the object store, not from a topic.
        if let Some(source) = plan.source(partition.source())
            && !source.has_segments()
            && end > progress.start_offset(partition)
        {
            backlog.sources.entry(source.name.clone()).or_default().insert(partition.number(), end);
        }
    }

    if !backlog.sources.is_empty()
        && let Err(error) = get_or_create(store, ObjectKey::FirstBacklog, &backlog).await
    {
        tracing::warn!(%error, "training sets will treat the events that are already in the topics as known only from now on");
    }
}

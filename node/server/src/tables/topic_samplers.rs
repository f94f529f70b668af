//! Samples the end offsets of the topics of tables, so that the staleness of a reply includes the loader. Each topic
//! has its own thread, so a missing one delays no other.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use featuregrid_actors::tables::LoadError;
use featuregrid_base::clock;
use featuregrid_base::tasks::{self, TaskKind, ThreadCancellation, ThreadHandle};
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::ids::SourceId;
use featuregrid_protocol::plan::{Plan, SourcePlan};
use featuregrid_tables::sources::TopicSource;

use crate::services::NodeServices;
use crate::state::table_lag::TableLag;

/// The lag is overstated by up to this much.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(500);
/// The pause after a failure, before a new client is opened.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// The sampling threads of a node, which stop when this is dropped.
#[derive(Default)]
pub(super) struct TopicSamplers(BTreeMap<SourceId, ThreadHandle>);

impl TopicSamplers {
    /// Starts and stops threads to match the tables of `plan`.
    pub(super) fn follow(&mut self, services: &Arc<NodeServices>, plan: &Plan) {
        let tables = plan.loaded_tables().map(|(_, table)| table.source);
        let wanted: Vec<SourceId> = tables.filter(|table| is_sampled(&plan.sources[*table])).collect();
        for (removed, _) in self.0.extract_if(.., |table, _| !wanted.contains(table)) {
            services.progress.table_lags.write().remove(&removed);
        }

        for table in wanted {
            if self.0.contains_key(&table) {
                continue;
            }
            let lag = Arc::new(TableLag::new(services.segment_logs.of(table)));
            services.progress.table_lags.write().insert(table, Arc::clone(&lag));
            let services = Arc::clone(services);
            match tasks::spawn_thread(TaskKind::TableTopic, move |until| run(&services, table, &lag, until)) {
                Ok(thread) => _ = self.0.insert(table, thread),
                Err(error) => tracing::warn!(%error, "cannot start sampling the topic of a table"),
            }
        }
    }
}

/// Older loaders store no position after a transaction marker, which would look like endless lag.
fn is_sampled(source: &SourcePlan) -> bool {
    source.files().is_none() && source.level >= FormatLevel::TOPIC_LEDGERS
}

fn run(services: &NodeServices, table: SourceId, lag: &TableLag, until: &ThreadCancellation) {
    let _runtime = services.runtime.enter();
    while !until.is_cancelled() {
        // The loader reports what is wrong with the topic. Without samples, the lag grows.
        if let Err(error) = sample_topic(services, table, lag, until) {
            tracing::debug!(%error, "cannot sample the topic of a table");
            _ = until.pause(RETRY_INTERVAL);
        }
    }
}

/// Takes samples until the table may have another topic.
fn sample_topic(
    services: &NodeServices,
    table: SourceId,
    lag: &TableLag,
    until: &ThreadCancellation,
) -> Result<(), LoadError> {
    let opened_under = services.plans.latest();
    let topic = TopicSource::open(&services.table_sources, &opened_under, table)?;
    while !until.is_cancelled() {
        let plan = services.plans.latest();
        // In the embedded log, any change can move the records of a topic to another source.
        let may_have_moved = services.kafka.is_none() && plan.index != opened_under.index;
        if may_have_moved || plan.sources[table].topic != opened_under.sources[table].topic {
            break;
        }

        let began = clock::monotonic();
        let (id, ends) = topic.ends()?;
        lag.note_sample(&plan.sources[table], began, id, &ends);
        services.progress.sampled.notify_waiters();
        _ = until.pause(SAMPLE_INTERVAL);
    }
    Ok(())
}

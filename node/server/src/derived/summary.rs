//! Summarizes the state of the derived sources (sources that enrich the events of a parent source with lookups), for
//! `featuregrid tables` and the metrics.

use std::collections::BTreeSet;

use featuregrid_actors::derived::DueRepair;
use featuregrid_actors::ownership::control::ActivationHistory;
use featuregrid_actors::tables::LoadError;
use featuregrid_archive::StoredFills;
use featuregrid_protocol::derived::LoaderCounts;
use featuregrid_protocol::ids::{ControlIndex, SourceId};
use featuregrid_protocol::table_log::SegmentHead;
use featuregrid_protocol::wire::v1;
use futures_util::future::join_all;

use super::DerivedSources;
use crate::services::REPLY_TIMEOUT;

impl DerivedSources {
    /// The summaries from local state alone, which lack the loaders' nodes, the size of the last fill and the warnings.
    pub(crate) fn known(&self) -> Vec<v1::TableSummary> {
        let history = self.services.plans.history();
        history.latest().plan.derivations().loaded_derived().map(|source| self.describe(&history, source)).collect()
    }

    fn describe(&self, history: &ActivationHistory, id: SourceId) -> v1::TableSummary {
        let progress = &self.services.progress;
        let plan = &history.latest().plan;
        let source = &plan.sources[id];

        // The last segment of each partition carries that partition's cumulative counts.
        let heads = self.heads(id);
        let mut counts = LoaderCounts::default();
        for cursor in heads.values().filter_map(SegmentHead::derived) {
            counts += cursor.counts;
        }
        let LoaderCounts { copied, refused, later, rounded, unfilled, missed } = counts;

        let visible = self.services.visible.offsets();
        let behind = heads.iter().map(|(partition, head)| {
            let parent = plan.sources.root_partition(*partition);
            progress.log_end(parent).max(visible.get(parent)).saturating_sub(head.end)
        });
        let due = DueRepair::of(history, id, &heads);

        let halted = heads.keys().find_map(|partition| {
            progress.halted(*partition).or(progress.halted(plan.sources.root_partition(*partition)))
        });
        let (state, reason) = match (halted, self.logs(id).iter().find_map(|log| log.obstacle())) {
            (Some(why), _) => ("halted", why),
            (None, Some(why)) => ("waiting", why.to_string()),
            (None, None) => (if source.past.is_pending { "loading" } else { "ready" }, String::new()),
        };

        let derived = v1::DerivedSummary {
            parent: source.import_name().to_owned(),
            copied,
            refused,
            records_behind: behind.sum(),
            later,
            rounded,
            unfilled,
            needs_repair: due.is_some(),
            completes_change: due.is_some_and(|due| due.completes.is_some()),
            fill_index: source.past.derived.fill.unwrap_or_default().0,
            filled: 0,
            missed,
        };
        v1::TableSummary {
            name: source.name.clone(),
            state: state.to_owned(),
            reason,
            source: format!("source {}", derived.parent),
            lag_micros: progress.staleness(id, &visible).unwrap_or_default().0,
            log_end: heads.values().map(|head| head.end).sum(),
            derived: Some(derived),
            ..v1::TableSummary::default()
        }
    }

    /// The complete summaries of the derived sources in force, and of those that a backfill is adding. Queries the
    /// other nodes and the object store.
    pub(crate) async fn summarize(&self) -> Vec<v1::TableSummary> {
        let logs: Vec<_> =
            self.services.plans.latest().derivations().loaded_derived().flat_map(|source| self.logs(source)).collect();
        if logs.is_empty() {
            return self.known();
        }

        let polls = tokio::time::timeout(REPLY_TIMEOUT, join_all(logs.iter().map(|log| log.poll())));
        let (statuses, _) = tokio::join!(self.tables.all_statuses(), polls);

        let mut summaries = self.known();
        for summary in &mut summaries {
            let v1::TableSummary { name, state, reason, loader, warnings, derived: Some(derived), .. } = summary else {
                continue;
            };

            let mut nodes = BTreeSet::new();
            for (node, status) in statuses.iter().filter(|(_, status)| status.table == *name) {
                match &status.outcome {
                    Some(Err(LoadError::Refused(why))) if derived.needs_repair => {
                        derived.completes_change = false;
                        warnings.push(format!("approximate lookups stay until a repair succeeds, or until `featuregrid apply DEFINITIONS --refill {name}`: {why}"));
                    }
                    Some(Err(LoadError::Waiting(why))) if reason.is_empty() => {
                        "waiting".clone_into(state);
                        reason.clone_from(why);
                    }
                    _ => {}
                }
                // A refusal comes from the repair task, so its node need not run a loader.
                if !matches!(status.outcome, Some(Err(LoadError::Refused(_)))) {
                    nodes.insert(node.as_str());
                }
            }
            *loader = Vec::from_iter(nodes).join(", ");

            if derived.needs_repair && !derived.completes_change && self.repair_pause.is_none() {
                warnings.push(format!("`backfill.repair` is off; run `featuregrid apply DEFINITIONS --refill {name}`"));
            }

            // Add the results of the last fill, which computed the lookups of past events.
            if derived.fill_index > 0 {
                let index = StoredFills::index(&*self.services.objects, name, ControlIndex(derived.fill_index));
                match tokio::time::timeout(REPLY_TIMEOUT, index).await {
                    Ok(Ok(index)) => {
                        derived.filled = index.computed;
                        warnings.extend(index.warnings);
                    }
                    Ok(Err(error)) => warnings.push(error.to_string()),
                    Err(_) => warnings.push("the last fill is unknown, because the store does not answer".to_owned()),
                }
            }
        }
        summaries
    }
}

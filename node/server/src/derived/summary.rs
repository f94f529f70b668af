//! Summarizes the state of the derived sources (sources that enrich the events of a parent source with lookups), for
//! `featuregrid tables` and the metrics.
//!
//! A *loader* writes the enriched records to the object store, as *segments*. A *fill* computes the lookups of past
//! events, and a *repair* recomputes lookups that were approximate.

use std::collections::BTreeSet;

use featuregrid_actors::derived::DueRepair;
use featuregrid_actors::ownership::control::ActivationHistory;
use featuregrid_actors::tables::LoadError;
use featuregrid_archive::StoredFills;
use featuregrid_protocol::derived::LoaderCounts;
use featuregrid_protocol::ids::{ControlIndex, SourceId};
use featuregrid_protocol::table_log::SegmentHead;
use featuregrid_protocol::time::Span;
use featuregrid_protocol::wire::v1;
use futures_util::future::join_all;

use super::DerivedSources;
use crate::routing::LoaderStatus;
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
        // `later`, `rounded` and `unfilled` count approximate lookups: made at a later time than the event's, at a
        // rounded time, or before the view was ready.
        let LoaderCounts { copied, refused, later, rounded, unfilled, missed } = counts;

        // A derived log has the offsets of its parent, so the difference of their ends is the loader's backlog. The
        // parent's sampled end may be older than the offsets that are already visible to reads.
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
            // A derived source shares the imports of its parent, so this is the parent's name.
            parent: source.root_name().to_owned(),
            copied,
            refused,
            records_behind: behind.sum(),
            later,
            rounded,
            unfilled,
            needs_repair: due.is_some(),
            // Whether the repair is for events that arrived while a backfill changed what they look up.
            completes_change: due.is_some_and(|due| due.completes.is_some()),
            // 0 if there has been no fill.
            fill_index: source.past.derived.fill.unwrap_or_default().0,
            // Set by `summarize`.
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
        let plan = self.services.plans.latest();
        let logs: Vec<_> = plan.derivations().loaded_derived().flat_map(|source| self.logs(source)).collect();
        if logs.is_empty() {
            return self.known();
        }

        // Look for new segments while the nodes are queried, so that `known` has recent counts.
        let polls = tokio::time::timeout(REPLY_TIMEOUT, join_all(logs.iter().map(|log| log.poll())));
        let (statuses, _) = tokio::join!(self.tables.all_statuses(), polls);

        let mut summaries = self.known();
        for summary in &mut summaries {
            add_statuses(summary, &statuses, self.repair_pause);
            let v1::TableSummary { name, warnings, derived: Some(derived), .. } = summary else { continue };

            // Add the results of the last fill, which computed the lookups of past events.
            if derived.fill_index > 0 {
                let stored_name = plan.sources.stored_name(name);
                let request =
                    StoredFills::index(&*self.services.objects, stored_name, ControlIndex(derived.fill_index));
                match tokio::time::timeout(REPLY_TIMEOUT, request).await {
                    Ok(Ok(index)) => {
                        derived.filled = index.computed;
                        warnings.extend(index.warnings);
                    }
                    Ok(Err(error)) => warnings.push(error.to_string()),
                    Err(_) => warnings.push("the last fill is unknown, because the store is not responding".to_owned()),
                }
            }
        }
        summaries
    }
}

/// Adds what the nodes report about their loaders and repairs. `repair_pause` is `None` if repairs are off.
fn add_statuses(summary: &mut v1::TableSummary, statuses: &[(String, LoaderStatus)], repair_pause: Option<Span>) {
    let v1::TableSummary { name, state, reason, loader, warnings, derived: Some(derived), .. } = summary else {
        return;
    };

    let mut nodes = BTreeSet::new();
    for (node, status) in statuses.iter().filter(|(_, status)| status.table == *name) {
        match &status.outcome {
            // The repair has failed or must wait, so it is no longer shown as about to complete a change.
            Some(Err(LoadError::Refused(why))) if derived.needs_repair => {
                derived.completes_change = false;
                warnings.push(format!("approximate lookups remain until a repair succeeds, or until `featuregrid apply DEFINITIONS --refill {name}`: {why}"));
            }
            // A loader is blocked. Only the first reason is shown.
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

    if derived.needs_repair && !derived.completes_change && repair_pause.is_none() {
        warnings.push(format!("`backfill.repair` is off; run `featuregrid apply DEFINITIONS --refill {name}`"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const REPAIRS_ON: Option<Span> = Some(Span::seconds(60));

    fn ready(derived: v1::DerivedSummary) -> v1::TableSummary {
        v1::TableSummary {
            name: "enriched".to_owned(),
            state: "ready".to_owned(),
            derived: Some(derived),
            ..v1::TableSummary::default()
        }
    }

    fn status(node: &str, source: &str, outcome: Result<(), LoadError>) -> (String, LoaderStatus) {
        (node.to_owned(), LoaderStatus { table: source.to_owned(), outcome: Some(outcome), lag: Span(0) })
    }

    fn waiting(why: &str) -> Result<(), LoadError> {
        Err(LoadError::Waiting(why.to_owned()))
    }

    #[test]
    fn one_waiting_loader_makes_its_source_wait() {
        let mut summary = ready(v1::DerivedSummary::default());
        let statuses = [
            status("c", "other", waiting("no file")),
            status("b", "enriched", waiting("no broker")),
            status("a", "enriched", Ok(())),
        ];
        add_statuses(&mut summary, &statuses, REPAIRS_ON);

        assert_eq!([summary.state, summary.reason, summary.loader], ["waiting", "no broker", "a, b"]);
    }

    #[test]
    fn waiting_loader_does_not_hide_a_halt() {
        let mut summary = v1::TableSummary {
            state: "halted".to_owned(),
            reason: "lost records".to_owned(),
            ..ready(v1::DerivedSummary::default())
        };
        add_statuses(&mut summary, &[status("a", "enriched", waiting("no broker"))], REPAIRS_ON);

        assert_eq!([summary.state, summary.reason], ["halted", "lost records"]);
    }

    #[test]
    fn refused_repair_warns_without_naming_its_node_as_a_loader() {
        let mut summary =
            ready(v1::DerivedSummary { needs_repair: true, completes_change: true, ..Default::default() });
        let statuses =
            [status("a", "enriched", Err(LoadError::Refused("a gap".into()))), status("b", "enriched", Ok(()))];
        add_statuses(&mut summary, &statuses, REPAIRS_ON);

        assert_eq!([summary.state, summary.loader], ["ready", "b"]);
        assert!(matches!(&summary.warnings[..], [warning] if warning.ends_with("--refill enriched`: a gap")));
        assert!(!summary.derived.unwrap().completes_change);
    }

    #[test]
    fn refill_is_advised_only_if_no_repair_will_run() {
        let warnings = |derived, repair_pause| {
            let mut summary = ready(derived);
            add_statuses(&mut summary, &[], repair_pause);
            summary.warnings
        };
        let marked = || v1::DerivedSummary { needs_repair: true, ..Default::default() };

        let advice = "`backfill.repair` is off; run `featuregrid apply DEFINITIONS --refill enriched`";
        assert_eq!(warnings(marked(), None), [advice]);
        assert!(warnings(marked(), REPAIRS_ON).is_empty());
        assert!(warnings(v1::DerivedSummary { completes_change: true, ..marked() }, None).is_empty());
        assert!(warnings(v1::DerivedSummary::default(), None).is_empty());
    }
}

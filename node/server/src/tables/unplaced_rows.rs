//! Warns of the changing rows whose join key or event time Debezium has left out (`docs/internals/protocols.md`,
//! section T, rule R15). Such a row is missing from its entity, and no erasure can tell whose it is.

use std::collections::BTreeSet;

use featuregrid_protocol::ids::SourceId;
use featuregrid_protocol::plan::{Plan, SourcePlan, ViewPlan};
use featuregrid_protocol::position::{OffsetVector, PartitionPosition};
use featuregrid_protocol::range::RangeId;
use featuregrid_protocol::time::Timestamp;
use tokio::time::timeout;

use crate::services::{NodeServices, REPLY_TIMEOUT};

/// The views that lack such a row until a snapshot is confirmed.
pub(crate) struct UnplacedRows<'p> {
    plan: &'p Plan,
    /// `None` if no replica on this node has answered.
    views: Option<Vec<&'p ViewPlan>>,
}

impl<'p> UnplacedRows<'p> {
    /// Asks one of this node's replicas, because all ranges count the same rows.
    pub(crate) async fn find(services: &NodeServices, plan: &'p Plan) -> Self {
        if plan.row_views.is_empty() {
            return Self { plan, views: Some(Vec::new()) };
        }

        let ranges = RangeId::split_evenly(services.router.ranges()).into_iter().collect();
        let by_range = timeout(REPLY_TIMEOUT, services.router.positions(&ranges, &OffsetVector::default())).await;
        let Some(positions) = by_range.unwrap_or_default().into_values().next() else {
            return Self { plan, views: None };
        };

        let lacks_rows = |view: &&ViewPlan| {
            let placed_from = |at: &PartitionPosition| plan.source_of(view).rows_placed_from(view, &at.counters);
            positions.values().any(|position| placed_from(position) == Timestamp::MAX)
        };
        Self { plan, views: Some(plan.views.iter().filter(lacks_rows).collect()) }
    }

    /// One warning for each flagged view of `source`.
    pub(super) fn view_warnings(&self, source: SourceId) -> Vec<String> {
        let views = self.views.iter().flatten().filter(|view| view.source == source);
        let warning = |view: &&ViewPlan| {
            let remedy = remedy(self.plan.source_of(view));
            format!(
                "view `{}` has the flag inexact_input, because Debezium omitted a join key or an event time from an update; {remedy}",
                view.name
            )
        };
        views.map(warning).collect()
    }

    /// One warning for each source in which an erasure of these join keys may miss rows.
    pub(crate) fn erasure_warnings(&self, join_keys: &BTreeSet<String>) -> Vec<String> {
        let Some(views) = &self.views else {
            let sources =
                self.plan.sources.iter().filter(|source| source.has_row_key() && source.has_any_key(join_keys));
            return sources.map(unchecked_warning).collect();
        };

        let ids = BTreeSet::from_iter(views.iter().map(|view| view.source));
        let sources = ids.into_iter().map(|id| &self.plan.sources[id]).filter(|source| source.has_any_key(join_keys));
        let warning = |source: &SourcePlan| {
            format!(
                "source `{}` has updates from which Debezium omitted a join key, and these do not belong to any key; to find their current rows, {}, and erase the keys again",
                source.name,
                remedy(source)
            )
        };
        sources.map(warning).collect()
    }
}

fn unchecked_warning(source: &SourcePlan) -> String {
    format!(
        "this node has no running replica, and cannot tell whether source `{}` has updates without a join key; run `featuregrid tables` on another node to find out",
        source.name
    )
}

fn remedy(source: &SourcePlan) -> String {
    format!(
        "set REPLICA IDENTITY FULL, write a snapshot of all rows to the topic, then run `featuregrid tables sync {} --complete`",
        source.name
    )
}

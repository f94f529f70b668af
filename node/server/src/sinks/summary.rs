//! Collects the status of the sinks from all nodes, and combines it into one summary per sink.

use std::collections::HashMap;
use std::time::Instant;

use featuregrid_actors::sinks::{SinkCounts, SinkStatus};
use featuregrid_protocol::diagnostics::quotation::QuotationPolicy;
use featuregrid_protocol::plan::sink::SinkPlan;
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::wire::v1;

use super::NodeSinks;
use crate::cluster::peers::SinkQuery;
use crate::services::{MemberReply, REPLY_TIMEOUT};

impl NodeSinks {
    /// Passes the query to every node that is up, and sums their answers. `policy` decides whether error messages may
    /// quote input data.
    pub async fn summarize(&self, query: &SinkQuery, policy: QuotationPolicy) -> v1::ListSinksResponse {
        let plan = self.context.services.router.plan();
        let own = self.answer(query);
        let mut statuses = Vec::new();
        let mut unreachable = Vec::new();
        if !plan.sinks.is_empty() {
            let deadline = Instant::now() + REPLY_TIMEOUT;
            for MemberReply { name, reply } in
                self.context.services.ask_members(own, deadline, |peer| peer.sinks(query)).await
            {
                match reply {
                    Ok(theirs) => statuses.extend(theirs),
                    Err(_) => unreachable.push(name),
                }
            }
        }

        let sinks = plan
            .sinks
            .iter()
            .map(|sink| summary(sink, &statuses, self.context.services.router.ranges(), policy))
            .collect();
        v1::ListSinksResponse { sinks, unreachable }
    }

    /// Lowers `durable`, the offsets that the snapshots of all ranges have reached, to what all sinks have delivered.
    /// Omits the partitions for which that is unknown.
    pub async fn limit_to_delivered(&self, durable: &mut OffsetVector) {
        let plan = self.context.services.router.plan();
        for summary in self.summarize(&SinkQuery::default(), QuotationPolicy::Hide).await.sinks {
            let Some(sink) = plan.sink(&summary.name).filter(|sink| sink.follows_log()) else { continue };
            durable.0.retain(|partition, next| {
                if partition.source() != sink.source {
                    return true;
                }
                let Some(delivered) = summary.offsets.get(&partition.number()) else { return false };
                *next = (*next).min(*delivered);
                true
            });
        }
    }
}

/// Combines the nodes' statuses of one sink. `ranges` is the number of key ranges in the cluster.
fn summary(sink: &SinkPlan, statuses: &[SinkStatus], ranges: u32, policy: QuotationPolicy) -> v1::SinkSummary {
    let nodes = || statuses.iter().filter(|status| status.name == sink.name);
    let sum = |count: fn(SinkCounts) -> u64| nodes().map(|status| count(status.counts)).sum();
    // Whether all key ranges have reported. A sink that records reads, instead of following the log, has no ranges.
    let is_complete = !sink.follows_log() || nodes().map(|status| status.ranges).sum::<u32>() == ranges;
    let obstacle = nodes().find_map(|status| status.obstacle.clone());
    let state = match obstacle {
        Some(_) => "stopped",
        None if !is_complete => "starting",
        None if nodes().any(|status| status.holds_ingest) => "holding_ingest",
        None => "running",
    };

    // The lowest delivered offset of each partition, which is known only if all ranges have reported.
    let mut offsets = HashMap::new();
    if is_complete {
        for (partition, next) in nodes().flat_map(|status| &status.offsets.0) {
            let lowest = offsets.entry(partition.number()).or_insert(*next);
            *lowest = (*next).min(*lowest);
        }
    }

    v1::SinkSummary {
        name: sink.name.clone(),
        destination: sink.destination.to_string(),
        state: state.to_owned(),
        lag_micros: nodes().map(|status| status.lag.0).max().unwrap_or(0),
        triggered: sum(|counts| counts.triggered),
        sent: sum(|counts| counts.sent),
        filtered: sum(|counts| counts.filtered),
        dead: sum(|counts| counts.dead),
        skipped: sum(|counts| counts.skipped),
        waiting: sum(|counts| counts.waiting),
        resending_ranges: nodes().map(|status| status.resending_ranges).sum(),
        last_error: obstacle
            .or_else(|| nodes().find_map(|status| status.last_error.clone()))
            .and_then(|message| message.text_for(policy))
            .unwrap_or_default(),
        offsets,
    }
}

//! The state of the sinks over all nodes.

use std::collections::HashMap;
use std::time::Duration;

use featuregrid_actors::sinks::{SinkCounts, SinkStatus};
use featuregrid_protocol::plan::sink::SinkPlan;
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::wire::v1;
use futures_util::future::join_all;

use super::NodeSinks;
use crate::cluster::peers::SinkQuery;

const REPLY_TIMEOUT: Duration = Duration::from_secs(2);

impl NodeSinks {
    /// Passes the query to every node that is up, and sums their answers.
    pub async fn summarize(&self, query: &SinkQuery) -> v1::ListSinksResponse {
        let plan = self.context.router.plan();
        let mut statuses = self.answer(query);
        let mut unreachable = Vec::new();
        if let Some(members) = self.context.members.as_ref().filter(|_| !plan.sinks.is_empty()) {
            let peers = members.all().into_iter().filter(|peer| peer.is_up() && peer.member.node() != members.node());
            let requests = peers.map(async |peer| {
                (tokio::time::timeout(REPLY_TIMEOUT, members.query_sinks(peer.member.node(), query)).await, peer.name)
            });
            for (reply, name) in join_all(requests).await {
                match reply {
                    Ok(Ok(theirs)) => statuses.extend(theirs),
                    _ => unreachable.push(name),
                }
            }
        }
        let sinks = plan.sinks.iter().map(|sink| summary(sink, &statuses, self.context.router.ranges())).collect();
        v1::ListSinksResponse { sinks, unreachable }
    }

    /// Lowers `durable` to what all sinks have delivered, and omits the partitions for which that is unknown.
    pub async fn limit_to_delivered(&self, durable: &mut OffsetVector) {
        let plan = self.context.router.plan();
        for summary in self.summarize(&SinkQuery::default()).await.sinks {
            let Some(sink) = plan.sink(&summary.name).filter(|sink| sink.follows_log()) else { continue };
            durable.0.retain(|partition, next| {
                partition.source() != sink.source
                    || summary.offsets.get(&partition.number()).inspect(|it| *next = (*next).min(**it)).is_some()
            });
        }
    }
}

fn summary(sink: &SinkPlan, statuses: &[SinkStatus], ranges: u32) -> v1::SinkSummary {
    let nodes = || statuses.iter().filter(|status| status.name == sink.name);
    let sum = |count: fn(SinkCounts) -> u64| nodes().map(|status| count(status.counts)).sum();
    let is_complete = !sink.follows_log() || nodes().map(|status| status.ranges).sum::<u32>() == ranges;
    let obstacle = nodes().find_map(|status| status.obstacle.clone());
    let state = match obstacle {
        Some(_) => "stopped",
        None if !is_complete => "starting",
        None if nodes().any(|status| status.holds_ingest) => "holding_ingest",
        None => "running",
    };
    let mut offsets = HashMap::new();
    for (partition, next) in nodes().flat_map(|status| &status.offsets.0).filter(|_| is_complete) {
        offsets.entry(partition.number()).and_modify(|least| *least = *next.min(least)).or_insert(*next);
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
        last_error: obstacle.or_else(|| nodes().find_map(|status| status.last_error.clone())).unwrap_or_default(),
        offsets,
    }
}

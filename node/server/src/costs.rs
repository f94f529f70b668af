//! Adds up what the object store bills for the requests of all nodes. Each node sends its counts to the others
//! periodically, so that a status never waits for a peer.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use featuregrid_base::tasks::{self, TaskHandle, TaskKind};
use featuregrid_object_store::causes::{CauseUsage, RequestCause};
use featuregrid_object_store::prices::PriceList;
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::ids::NodeId;
use featuregrid_protocol::wire::v1;
use parking_lot::Mutex;

use crate::cluster::peers::CostReport;
use crate::services::NodeServices;

const REPORT_INTERVAL: Duration = Duration::from_secs(10);
/// An older report is of a node that has stopped.
const REPORT_AGE_MAX: Duration = Duration::from_secs(60);

pub(crate) struct ClusterCosts {
    services: Arc<NodeServices>,
    /// See [`CostReport::history_files`].
    pub(crate) history_files: AtomicU64,
    /// The last report of each other node, and when it arrived.
    reports: Mutex<BTreeMap<NodeId, (Instant, CostReport)>>,
}

impl ClusterCosts {
    pub(crate) fn new(services: Arc<NodeServices>) -> Arc<Self> {
        Arc::new(Self { services, history_files: AtomicU64::new(0), reports: Mutex::default() })
    }

    pub(crate) fn start(self: &Arc<Self>) -> TaskHandle {
        tasks::spawn(TaskKind::Usage, Arc::clone(self), Self::send_reports)
    }

    async fn send_reports(self: Arc<Self>) {
        let Some(members) = &self.services.cluster_members else { return std::future::pending().await };
        loop {
            tokio::time::sleep(REPORT_INTERVAL).await;
            if self.services.plans.format_level() >= FormatLevel::SHARED_COSTS {
                members.announce_costs(&self.own());
            }
        }
    }

    pub(crate) fn receive(&self, from: NodeId, report: CostReport) {
        let mut reports = self.reports.lock();
        reports.retain(|_, (arrived, _)| arrived.elapsed() < REPORT_AGE_MAX);
        reports.insert(from, (Instant::now(), report));
    }

    fn own(&self) -> CostReport {
        let history_files = if self.services.is_coordinator() { self.history_files.load(Ordering::Relaxed) } else { 0 };
        CostReport { requests: self.services.objects.usage().causes, history_files }
    }

    /// The reports of the live members, as far as they have arrived.
    fn all(&self) -> Vec<CostReport> {
        let peers = self.services.live_members().into_iter().filter_map(|member| Some(member.peer?.member.node));
        let mut all = vec![self.own()];
        let reports = self.reports.lock();
        let recent = peers.filter_map(|node| reports.get(&node)).filter(|(at, _)| at.elapsed() < REPORT_AGE_MAX);
        all.extend(recent.map(|(_, report)| report.clone()));
        all
    }

    /// The estimated number of history files if compaction is off and would help, or else 0.
    pub(crate) fn unmerged_history_files(&self) -> u64 {
        self.all().iter().map(|report| report.history_files).max().unwrap_or(0)
    }

    /// `None` if the store bills no requests.
    pub(crate) fn summary(&self) -> Option<v1::ClusterCosts> {
        let usages = Vec::from_iter(self.all().into_iter().map(|report| report.requests));
        let members = self.services.live_members().len() as u32;
        let costs = v1::ClusterCosts { members, ..add_up(&usages, self.services.objects.usage().prices) };
        (!costs.causes.is_empty()).then_some(costs)
    }
}

fn add_up(nodes: &[CauseUsage], prices: Option<PriceList>) -> v1::ClusterCosts {
    let mut causes: BTreeMap<RequestCause, v1::CauseCosts> = BTreeMap::new();
    for (cause, requests) in nodes.iter().flat_map(|node| &node.total) {
        let costs = causes.entry(*cause).or_default();
        costs.writes += requests.writes;
        costs.reads += requests.reads;
    }

    let recent: Option<Vec<_>> = nodes.iter().map(|node| node.recent.as_ref()).collect();
    for (cause, costs) in &mut causes {
        cause.name().clone_into(&mut costs.cause);
        let Some(recent) = &recent else { continue };
        let mut writes = 0.0;
        let mut reads = 0.0;
        for (time, by_cause) in recent {
            let requests = by_cause.get(cause).copied().unwrap_or_default();
            writes += requests.writes as f64 * 60.0 / time.as_secs_f64();
            reads += requests.reads as f64 * 60.0 / time.as_secs_f64();
        }
        costs.writes_per_minute = Some(writes);
        costs.reads_per_minute = Some(reads);
        costs.dollars_per_month = prices.map(|prices| prices.monthly_at(writes, reads));
    }

    let dollars_per_month = causes.values().map(|costs| costs.dollars_per_month).sum();
    v1::ClusterCosts {
        nodes: nodes.len() as u32,
        members: 0,
        causes: causes.into_values().collect(),
        dollars_per_month,
    }
}

#[cfg(test)]
mod tests {
    use featuregrid_object_store::causes::{BilledRequests, RequestsByCause};

    use super::*;

    fn node(cause: RequestCause, minutes: Option<u64>) -> CauseUsage {
        let requests = RequestsByCause::from([(cause, BilledRequests { writes: 600, reads: 1000 })]);
        let recent = minutes.map(|minutes| (Duration::from_mins(minutes), requests.clone()));
        CauseUsage { total: requests, recent }
    }

    #[test]
    fn rates_of_nodes_add_up_once_all_are_known() {
        let mut nodes = vec![node(RequestCause::Derived, Some(10)), node(RequestCause::Derived, Some(5))];
        let costs = add_up(&nodes, Some(PriceList::UsEast1));
        let [derived] = costs.causes.as_slice() else { panic!("{costs:?}") };
        assert_eq!((derived.cause.as_str(), derived.writes, derived.writes_per_minute), ("derived", 1200, Some(180.0)));
        assert!((costs.dollars_per_month.unwrap() - (180.0 * 0.216 + 300.0 * 0.01728)).abs() < 1e-9);
        assert_eq!(add_up(&nodes, None).dollars_per_month, None);

        nodes.push(node(RequestCause::Sinks, None));
        let costs = add_up(&nodes, Some(PriceList::UsEast1));
        assert_eq!((costs.causes.len(), costs.causes[0].reads_per_minute, costs.dollars_per_month), (2, None, None));
    }
}

//! Passes the requests of other nodes to the parts of this one.

use std::sync::Arc;

use featuregrid_actors::backfill::BackfillProgress;
use featuregrid_actors::feed::FeedMessage;
use featuregrid_actors::sinks::SinkStatus;
use featuregrid_erasure::ErasureFindings;
use featuregrid_protocol::bundle::SegmentNotice;
use featuregrid_protocol::erasure::ErasureKey;
use featuregrid_protocol::ids::NodeId;
use featuregrid_protocol::usage::UsageRecord;

use crate::backfill::NodeBackfills;
use crate::cluster::peers::{CostReport, PeerRequests, SinkQuery};
use crate::costs::ClusterCosts;
use crate::erasure::ErasureService;
use crate::ingest::reader::ReaderChannels;
use crate::ingest::segment_logs::SegmentLogs;
use crate::routing::{ReadRouter, RemoteReply, RemoteRequest};
use crate::sinks::NodeSinks;
use crate::tables::NodeTables;
use crate::usage::UsageTracker;

pub(super) struct PeerService {
    pub(super) router: Arc<ReadRouter>,
    pub(super) readers: ReaderChannels,
    pub(super) backfills: Arc<NodeBackfills>,
    pub(super) tables: Arc<NodeTables>,
    pub(super) sinks: Arc<NodeSinks>,
    pub(super) usage: Arc<UsageTracker>,
    pub(super) erasures: Arc<ErasureService>,
    pub(super) segment_logs: Arc<SegmentLogs>,
    pub(super) costs: Arc<ClusterCosts>,
}

#[tonic::async_trait]
impl PeerRequests for PeerService {
    fn router(&self) -> &ReadRouter {
        &self.router
    }

    fn feed(&self, messages: Vec<FeedMessage>) {
        self.readers.route_messages(messages, |partition| self.router.progress().discovery_index(partition));
    }

    fn receive_notice(&self, notice: SegmentNotice) {
        self.segment_logs.receive(notice);
    }

    fn receive_costs(&self, from: NodeId, report: CostReport) {
        self.costs.receive(from, report);
    }

    async fn answer(&self, request: RemoteRequest) -> RemoteReply {
        match request {
            RemoteRequest::Table(request) => RemoteReply::Table(self.tables.answer(request).await),
            read => self.router.answer(read).await,
        }
    }

    fn sinks(&self, query: &SinkQuery) -> Vec<SinkStatus> {
        self.sinks.answer(query)
    }

    fn usage(&self) -> UsageRecord {
        self.usage.own()
    }

    async fn search(&self, keys: &[ErasureKey]) -> ErasureFindings {
        self.erasures.local.search(keys).await
    }

    fn backfill(&self) -> BackfillProgress {
        self.backfills.progress()
    }
}

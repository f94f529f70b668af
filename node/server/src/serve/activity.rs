//! The `featuregrid.v1.Activity` service, which lists recent events, keys and traffic without adding work to ingest or
//! reads.
//!
//! `events` and `keys` are computed from the newest records of a source, its `tail`, which each call reads again.
//! `traffic` samples counters.

mod events;
mod keys;
mod tail;
mod traffic;

use std::sync::Arc;
use std::time::Instant;

use featuregrid_access::AccessRole::Operate;
use featuregrid_access::CallerIdentity;
use featuregrid_base::error::ClassifiedError;
use featuregrid_base::tasks::TaskHandle;
use featuregrid_protocol::plan::ObjectKind;
use featuregrid_protocol::wire::v1;
use featuregrid_protocol::wire::v1::activity_server::Activity;
use tokio::sync::Semaphore;
use tonic::{Request, Response, Status};

use self::events::NewestRecords;
use self::keys::KeyTally;
use self::tail::{SourceTail, TailCollector};
use self::traffic::TrafficHistory;
use super::rights::{CallerRights, RecordRights, SEEING};
use super::service::deadline;
use crate::node::Node;
use crate::past::read_in_background;

const LIMIT_DEFAULT: u32 = 20;
const LIMIT_MAX: u32 = 100;
/// Maximum concurrent reads of a tail. Each needs a thread, and a broker client with its buffers.
const TAILS_AT_A_TIME: usize = 2;

pub(super) struct ActivityService {
    node: Arc<Node>,
    tails: Semaphore,
    traffic: Arc<TrafficHistory>,
    _sampling: TaskHandle,
}

impl ActivityService {
    pub(super) fn start(node: Arc<Node>) -> Self {
        let traffic = Arc::new(TrafficHistory::new(Arc::clone(&node.services)));
        Self { node, tails: Semaphore::new(TAILS_AT_A_TIME), _sampling: traffic.start(), traffic }
    }

    async fn collect<C: TailCollector>(
        &self,
        tail: SourceTail,
        mut collector: C,
        deadline: Instant,
    ) -> Result<C, Status> {
        let services = Arc::clone(&self.node.services);
        let reading = async {
            let _permit = self.tails.acquire().await;
            read_in_background(move |is_cancelled| {
                tail.read(&services, is_cancelled, &mut collector).map(|()| collector)
            })
            .await
        };
        let timed_out = |_| Status::deadline_exceeded("the newest records did not arrive in time; check the brokers");
        Ok(tokio::time::timeout_at(deadline.into(), reading)
            .await
            .map_err(timed_out)?
            .map_err(ClassifiedError::from)?)
    }
}

#[tonic::async_trait]
impl Activity for ActivityService {
    async fn list_events(
        &self,
        request: Request<v1::ListEventsRequest>,
    ) -> Result<Response<v1::ListEventsResponse>, Status> {
        let v1::ListEventsRequest { source: name, limit } = request.get_ref();
        let plan = self.node.router.plan();
        let rights = CallerRights::of(request.extensions(), &plan, &[Operate]);
        rights.require(ObjectKind::Source, name)?;

        let source = plan.sources.id_of(name).ok_or_else(|| unknown("source", name))?;
        let visible_views = plan.views.iter().map(|view| rights.covers(ObjectKind::View, &view.name)).collect();
        let records = NewestRecords::new(Arc::clone(&plan), checked_limit(*limit)?, visible_views);
        let tail = SourceTail { plan: Arc::clone(&plan), source };
        let mut reply = self.collect(tail, records, deadline(&request)).await?.into_reply();

        let raw_rights = RecordRights::new(&self.node, CallerIdentity::of(request.extensions()), &plan, source);
        if raw_rights.require_reading().is_err() {
            // An explanation quotes the payload.
            for record in &mut reply.records {
                record.payload = None;
                record.explanation.clear();
            }
        }
        Ok(Response::new(reply))
    }

    async fn list_keys(&self, request: Request<v1::ListKeysRequest>) -> Result<Response<v1::ListKeysResponse>, Status> {
        let v1::ListKeysRequest { view: name, limit } = request.get_ref();
        let plan = self.node.router.plan();
        CallerRights::of(request.extensions(), &plan, &[Operate]).require(ObjectKind::View, name)?;

        let view = plan.view_index(name).ok_or_else(|| unknown("feature view or table", name))?;
        let limit = checked_limit(*limit)?;
        let tail = SourceTail { plan: Arc::clone(&plan), source: plan.views[view].source };
        let tally = self.collect(tail, KeyTally::of_view(view), deadline(&request)).await?;
        Ok(Response::new(tally.into_reply(&plan, limit)))
    }

    async fn get_traffic(
        &self,
        request: Request<v1::GetTrafficRequest>,
    ) -> Result<Response<v1::GetTrafficResponse>, Status> {
        let plan = self.node.router.plan();
        let rights = CallerRights::of(request.extensions(), &plan, SEEING);
        let visible = plan
            .sources
            .iter()
            .filter(|source| rights.sees_source(&source.name))
            .filter_map(|source| plan.sources.id_of(&source.name));
        Ok(Response::new(v1::GetTrafficResponse {
            // The read counters cover all objects, so a caller with rights to only some objects does not get them.
            reads: (!rights.is_limited()).then(|| self.traffic.reads()),
            lag: self.traffic.lag(&visible.collect()),
        }))
    }
}

/// The error for an unknown name. No alternatives are suggested, because the caller may not be allowed to see them.
fn unknown(kind: &str, name: &str) -> Status {
    Status::not_found(format!("there is no {kind} `{name}`; `featuregrid status` lists them"))
}

fn checked_limit(limit: u32) -> Result<usize, Status> {
    match limit {
        0 => Ok(LIMIT_DEFAULT as usize),
        1..=LIMIT_MAX => Ok(limit as usize),
        _ => Err(Status::invalid_argument(format!("the limit is {limit}; ask for at most {LIMIT_MAX}"))),
    }
}

//! Tests every combination of operator and window on a node over gRPC, with late events and a restart in the middle of
//! the log. All values are compared with the reference implementation, before the restart and at the end.

use std::sync::Arc;

use anyhow::{Context, ensure};
use featuregrid_base::convert::encode;
use featuregrid_base::log::EventLog;
use featuregrid_protocol::ids::SourceId;
use featuregrid_protocol::key;
use featuregrid_protocol::plan::Operator;
use featuregrid_protocol::time::{Span, Timestamp};
use featuregrid_protocol::wire::v1::feature_grid_client::FeatureGridClient;
use featuregrid_protocol::wire::v1::{EntityKey, GetFeaturesRequest};
use featuregrid_server::disk::{DataDir, WorkFolder};
use featuregrid_server::ingest::embedded::EmbeddedLog;
use featuregrid_server::node::{Node, NodeSettings};
use featuregrid_server::serve::GrpcServer;
use featuregrid_simulations::workload::w1::{W1Parameters, W1Workload};

use super::catalogue::{definitions, features};
use crate::in_process::{catch_up, node_settings};
use crate::load::producer::append;
use crate::reference::replies::RecordedRead;
use crate::reference::{ValueComparison, load_reference};

/// The time the events are spread over: longer than every window but lifetime and those of the calendar.
const SPAN: Span = Span::seconds(40 * 60);
/// 2026-05-31T21:30:00Z, so that an hour, a day, a week and a month end in Berlin during the events.
const START: Timestamp = Timestamp(1_780_263_000_000_000);
/// How far events are out of order: most of the allowed lateness.
const DISORDER: Span = Span::seconds(50);
/// Of 100,000 events, how many are late.
const LATE: u32 = 3000;
const USERS: u32 = 200;
/// Entities of one request.
const BATCH: usize = 100;
/// Ranges of the node.
const RANGES: u32 = 16;

#[derive(Clone, Debug, Default)]
pub struct OperatorVerification {
    /// Combinations with at least one non-null value.
    pub tested: usize,
    pub values: ValueComparison,
    /// Late events in the log.
    pub late: u64,
    /// Restarts of the node.
    pub restarts: u64,
}

/// Runs a node on `events` generated events and compares all its values.
pub async fn verify(seed: u64, events: u64) -> anyhow::Result<OperatorVerification> {
    let folder = WorkFolder::open(None)?;
    let data = Arc::new(DataDir::open(folder.path())?);
    let log: Arc<dyn EventLog> = Arc::new(EmbeddedLog::open(&data.log(), 1)?);
    let parameters = W1Parameters {
        users: USERS,
        start: START,
        span: SPAN,
        disorder: DISORDER,
        late: LATE,
        ..W1Parameters::new(seed, events)
    };
    let mut records = W1Workload::new(parameters);

    let mut verified = OperatorVerification::default();
    // Each half of the events goes to a new node on the same data folder.
    for part in 0..2 {
        append(&*log, records.by_ref().take((events / 2) as usize))?;
        let settings = node_settings(definitions(), Arc::clone(&log), Arc::clone(&data));
        let node = Arc::new(Node::start(NodeSettings { ranges: RANGES, ..settings }).await?);
        let server = GrpcServer::start(Arc::clone(&node), "127.0.0.1:0").await?;
        compare(&node, &server, &mut verified).await?;
        server.stop().await;
        node.stop_shared().await;
        verified.restarts = part;
    }

    // A series has several results for one combination.
    let names = Operator::ALL.into_iter().flat_map(features);
    let present = &verified.values.present;
    verified.tested =
        names.filter(|name| present.iter().any(|result| result == name || is_result_of(result, name))).count();
    Ok(verified)
}

fn is_result_of(result: &str, feature: &str) -> bool {
    result.strip_prefix(feature).is_some_and(|rest| rest.starts_with('_'))
}

/// The evaluation times to compare: at the newest event, inside the slack, and after windows have begun to empty.
fn evaluation_times(t_max: Timestamp) -> [Timestamp; 5] {
    [t_max + Span::TICK, t_max, t_max - Span(7_500_001), t_max + Span::seconds(61), t_max + Span::seconds(400)]
}

async fn compare(node: &Node, server: &GrpcServer, verified: &mut OperatorVerification) -> anyhow::Result<()> {
    let ends = catch_up(node).await?;
    let mut client = FeatureGridClient::connect(format!("http://{}", server.address())).await?;
    let mut reference = load_reference(node, &ends)?;

    for view in Operator::ALL.map(Operator::name) {
        let state = reference.state_at(node.plans.latest().index, &ends)?;
        verified.late = state.totals().late;
        let entity = |key| EntityKey { parts: key::parts(key), as_of_micros: None };
        let entities: Vec<EntityKey> = state.keys(view)?.map(entity).collect();

        for as_of in evaluation_times(state.t_max(SourceId(0))) {
            for entities in entities.chunks(BATCH) {
                let request = GetFeaturesRequest {
                    entities: entities.to_vec(),
                    views: vec![view.to_owned()],
                    as_of_micros: Some(as_of.0),
                    at_least: Some(encode::token(&ends)),
                    ..GetFeaturesRequest::default()
                };
                let reply = client.get_features(request.clone()).await.context("reading a view")?.into_inner();
                let read = RecordedRead { request, reply };
                ensure!(read.has_required_offsets(), "a reply for `{view}` lacks the last events");
                read.compare(&mut reference, &mut verified.values)?;
            }
        }
    }
    Ok(())
}

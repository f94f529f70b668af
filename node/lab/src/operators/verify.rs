//! Tests every combination of operator and window on a node over gRPC, with late events and a restart in the middle of
//! the log. All values are compared with the reference implementation, before the restart and at the end.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context;
use featuregrid_base::log::EventLog;
use featuregrid_oracle::{ReferenceAsOf, ReferenceModel};
use featuregrid_protocol::ids::SourceId;
use featuregrid_protocol::key;
use featuregrid_protocol::plan::Operator;
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::time::{Span, Timestamp};
use featuregrid_protocol::value::{EdgePrecision, FeatureReading};
use featuregrid_protocol::wire::v1::feature_grid_client::FeatureGridClient;
use featuregrid_protocol::wire::v1::{EntityKey, FeatureColumn, GetFeaturesRequest};
use featuregrid_server::convert::encode;
use featuregrid_server::disk::{DataDir, WorkFolder};
use featuregrid_server::ingest::embedded::EmbeddedLog;
use featuregrid_server::node::{Node, NodeSettings};
use featuregrid_server::serve::GrpcServer;
use featuregrid_simulations::workload::w1::{W1Parameters, W1Workload};
use tonic::transport::Channel;

use super::catalogue::{definitions, features};
use crate::demo::verify::load_reference;
use crate::demo::{append, replies};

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
/// Maximum number of mismatches that are reported.
const SHOWN_MAX: usize = 20;
/// How long the node may take to catch up with the log.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(300);
/// Ranges of the node.
const RANGES: u32 = 16;

#[derive(Clone, Debug, Default)]
pub struct OperatorVerification {
    /// Combinations with at least one non-null value.
    pub tested: usize,
    /// Values compared.
    pub compared: u64,
    /// Values that differ.
    pub differing: u64,
    /// Late events in the log.
    pub late: u64,
    /// Restarts of the node.
    pub restarts: u64,
    /// Descriptions of the first mismatches.
    pub mismatches: Vec<String>,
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
    let mut present = BTreeMap::new();
    for part in 0..2 {
        append(&*log, &mut records.by_ref().take((events / 2) as usize))?;
        let node = start(&data, &log).await?;
        let server = GrpcServer::start(Arc::clone(&node), "127.0.0.1:0").await?;
        compare(&node, &server, &mut verified, &mut present).await?;
        server.stop().await;
        node.stop_shared().await;
        verified.restarts = part;
    }
    // A series has several results for one combination.
    let names = Operator::ALL.into_iter().flat_map(features);
    verified.tested =
        names.filter(|name| present.keys().any(|result: &String| result == name || is_result_of(result, name))).count();
    Ok(verified)
}

fn is_result_of(result: &str, feature: &str) -> bool {
    result.strip_prefix(feature).is_some_and(|rest| rest.starts_with('_'))
}

async fn start(data: &Arc<DataDir>, log: &Arc<dyn EventLog>) -> anyhow::Result<Arc<Node>> {
    let log = Arc::clone(log);
    let open = Box::new(move |_: &_| Ok(Arc::clone(&log)));
    let settings = NodeSettings::new(definitions(), "every operator over every window", open, Arc::clone(data), RANGES);
    Ok(Arc::new(Node::start(settings).await?))
}

/// The evaluation times to compare: at the newest event, inside the slack, and after windows have begun to empty.
fn evaluation_times(t_max: Timestamp) -> [Timestamp; 5] {
    [t_max + Span::TICK, t_max, t_max - Span(7_500_001), t_max + Span::seconds(61), t_max + Span::seconds(400)]
}

async fn compare(
    node: &Node,
    server: &GrpcServer,
    verified: &mut OperatorVerification,
    present: &mut BTreeMap<String, u64>,
) -> anyhow::Result<()> {
    let v = node.log_ends()?;
    node.catch_up(&v, Instant::now() + CATCH_UP_TIMEOUT).await?;
    let mut client = FeatureGridClient::connect(format!("http://{}", server.address())).await?;
    let mut reference: ReferenceModel = load_reference(node, &v)?;
    let cut = reference.state_at(node.plans.latest().index, &v)?;
    verified.late = cut.totals().late;
    for view in Operator::ALL.map(Operator::name) {
        let keys: Vec<Vec<u8>> = cut.keys(view)?.map(<[u8]>::to_vec).collect();
        for as_of in evaluation_times(cut.t_max(SourceId(0))) {
            for keys in keys.chunks(BATCH) {
                let columns = read(&mut client, view, keys, as_of, &v).await?;
                for (at, key) in keys.iter().enumerate() {
                    let want = cut.read(view, key, ReferenceAsOf::At(as_of))?;
                    let edge = want.edge;
                    for (column, want) in columns.iter().zip(&want.readings) {
                        *present.entry(column.feature.clone()).or_default() +=
                            u64::from(want.value.to_string() != "null");
                        verified.compare(key, (column, at), (want, edge), as_of);
                    }
                }
            }
        }
    }
    present.retain(|_, count| *count > 0);
    Ok(())
}

impl OperatorVerification {
    fn compare(
        &mut self,
        key: &[u8],
        (column, entity): (&FeatureColumn, usize),
        (want, edge): (&FeatureReading, EdgePrecision),
        as_of: Timestamp,
    ) {
        self.compared += 1;
        let shown = replies::got(column, entity);
        let wanted = replies::want(want, edge);
        if shown == wanted {
            return;
        }
        self.differing += 1;
        if self.mismatches.len() < SHOWN_MAX {
            let key = key::parts(key).join(",");
            self.mismatches.push(format!("{key} {} {as_of}: want {wanted}, got {shown}", column.feature));
        }
    }
}

async fn read(
    client: &mut FeatureGridClient<Channel>,
    view: &str,
    keys: &[Vec<u8>],
    as_of: Timestamp,
    v: &OffsetVector,
) -> anyhow::Result<Vec<FeatureColumn>> {
    let entity = |key: &Vec<u8>| {
        let parts = key::parts(key).into_iter().map(|part| part.to_string()).collect();
        EntityKey { parts, as_of_micros: None }
    };
    let request = GetFeaturesRequest {
        entities: keys.iter().map(entity).collect(),
        views: vec![view.to_owned()],
        as_of_micros: Some(as_of.0),
        at_least: Some(encode::token(v)),
        ..GetFeaturesRequest::default()
    };
    Ok(client.get_features(request).await.context("reading a view")?.into_inner().features)
}

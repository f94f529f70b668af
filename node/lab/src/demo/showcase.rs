//! Runs the web console of a demo and gives it something to show: a feature service with simulated reads, a sink, and a
//! reference distribution from which the payment amounts later drift.

use std::collections::BTreeMap;
use std::time::Duration;

use featuregrid_actors::health::{FeatureProfile, MeasuredValue, ProfileMeasure, ReferenceProfiles, SampledValue};
use featuregrid_base::{clock, entropy, terminal};
use featuregrid_protocol::codec;
use featuregrid_protocol::value::ValueStatus;
use featuregrid_protocol::wire::v1::admin_client::AdminClient;
use featuregrid_protocol::wire::v1::feature_grid_client::FeatureGridClient;
use featuregrid_protocol::wire::v1::{GetFeaturesRequest, SetHealthReferenceRequest};
use featuregrid_server::serve::{ConsoleChannel, ConsoleOptions, ConsoleServer, PortSecurity};
use featuregrid_server::tls::NodeDialer;
use tokio::task::JoinHandle;

use super::DemoSettings;
use crate::load::workload::SimulatedWorkload;

const CONSOLE: &str = "127.0.0.1:7480";
const SERVICE: &str = "model_v1";
/// Together with `READ_ENTITIES`, this interval matches the default sampling rate of `health.sample`.
const READ_INTERVAL: Duration = Duration::from_millis(100);
const READ_ENTITIES: usize = 10;
/// The view and the feature that get a reference distribution. Counts and sums grow while a demo warms up, so only this
/// feature is stable from the start.
const STEADY: (&str, &str) = ("last_payment", "amount");

/// The workload's definitions plus the demo's feature service and sink. The added YAML continues the last section of
/// the workload's text.
pub(super) fn definitions(settings: &DemoSettings) -> String {
    let shown = settings.workload.display();
    let mut features: Vec<_> = shown.features.iter().map(|feature| format!("{}:{feature}", shown.view)).collect();
    let mut text = settings.definitions();
    if settings.workload == SimulatedWorkload::Payments {
        let (view, feature) = STEADY;
        text += &format!("  {view}:\n    entity: user\n    source: transactions\n    features:\n");
        text += &format!("      {feature}: {{ last: amount, window: lifetime }}\nfeature_services:\n");
        features.push(format!("{view}:{feature}"));
    }

    let features = features.join(", ");
    text + &format!(
        "  {SERVICE}: [{features}]\nsinks:\n  served: {{ trigger: read, features: [{features}], parquet: {{ every: 1m }} }}\n"
    )
}

/// The console of a demo, and the model that it simulates.
pub(super) struct DemoShowcase {
    console: ConsoleServer,
    reads: JoinHandle<()>,
}

impl DemoShowcase {
    /// `node` must have ingested the past records.
    pub(super) async fn start(settings: &DemoSettings, node: ConsoleChannel) -> anyhow::Result<Self> {
        let start = async |listen| {
            ConsoleServer::start(
                listen,
                ConsoleOptions::default(),
                node.clone(),
                NodeDialer::default(),
                &PortSecurity::default(),
            )
            .await
        };
        let console = match start(CONSOLE).await {
            Ok(console) => console,
            Err(_) => start("127.0.0.1:0").await?,
        };

        let url = format!("http://{}", console.address());
        eprintln!("console: {url}");
        if settings.opens_browser {
            terminal::open_browser(&url);
        }
        Ok(Self { console, reads: tokio::spawn(simulate_model(settings.workload, node)) })
    }

    pub(super) async fn stop(self) {
        self.reads.abort();
        let _ = self.reads.await; // the task holds the node until it has ended
        self.console.stop().await;
    }
}

async fn simulate_model(workload: SimulatedWorkload, node: ConsoleChannel) {
    let mut needs_reference = workload == SimulatedWorkload::Payments;
    let mut ticks = tokio::time::interval(READ_INTERVAL);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Skip);
    loop {
        ticks.tick().await;
        if needs_reference {
            needs_reference = set_reference(workload, node.clone()).await.is_err();
        }

        let numbers = (0..READ_ENTITIES).map(|_| (entropy::number() % u64::from(workload.keys())) as u32 + 1);
        let request =
            GetFeaturesRequest { views: Vec::new(), service: SERVICE.to_owned(), ..workload.request(numbers) };
        // Errors are ignored, because the demo's screen and report already show outages.
        let _ = FeatureGridClient::new(node.clone()).get_features(request).await;
    }
}

/// Stores the current values of all entities as the reference distribution, which normally comes from a training set.
async fn set_reference(workload: SimulatedWorkload, node: ConsoleChannel) -> anyhow::Result<()> {
    let (view, feature) = STEADY;
    let request = GetFeaturesRequest { views: vec![view.to_owned()], ..workload.request(1..=workload.keys()) };
    let reply = FeatureGridClient::new(node.clone()).get_features(request).await?.into_inner();

    let mut profile = FeatureProfile::default();
    for value in reply.features.iter().flat_map(|column| (0..workload.keys() as usize).map(|row| column.value(row))) {
        let measured = MeasuredValue::of(value.compact());
        let status = if measured.is_missing() { ValueStatus::NotFound } else { ValueStatus::Present };
        profile.add(SampledValue { measured, status, flags: 0 }, 1);
    }

    let rows = profile.rows();
    let features = BTreeMap::from([((view.to_owned(), feature.to_owned()), (ProfileMeasure::Number, profile))]);
    let reference =
        ReferenceProfiles { file: "the start of the demo".to_owned(), rows, stored: clock::wall(), features };
    AdminClient::new(node)
        .set_health_reference(SetHealthReferenceRequest { profiles: codec::encode(&reference)?, clear: false })
        .await?;
    Ok(())
}

//! The connection to the OpenTelemetry trace collector. An unreachable or misconfigured collector never stops the node;
//! it is reported as an obstacle in `featuregrid status`.

use std::time::Duration;

use anyhow::Context as _;
use featuregrid_base::obstacles::{ObstacleCause, ObstacleReporter};
use featuregrid_base::tasks::{self, TaskHandle, TaskKind};
use opentelemetry::{Key, KeyValue, global};
use opentelemetry_otlp::{SpanExporter, WithTonicConfig as _};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::trace::{SdkTracerProvider, SpanExporter as _};
use std::sync::Arc;
use tonic::transport::{Certificate, ClientTlsConfig, Identity};

/// Spans may be rare, so the collector is tested with an empty export.
const PROBE_INTERVAL: Duration = Duration::from_secs(30);

/// Reads `OTEL_EXPORTER_OTLP_TRACES_{name}`, or else `OTEL_EXPORTER_OTLP_{name}`. An empty variable counts as unset.
pub(super) fn setting(name: &str) -> Option<String> {
    let variable =
        |signal| std::env::var(format!("OTEL_EXPORTER_OTLP_{signal}{name}")).ok().filter(|value| !value.is_empty());
    variable("TRACES_").or_else(|| variable(""))
}

/// Sends the spans of this process to a collector.
pub struct TraceExporter {
    /// `None` if the exporter could not be configured. The probe then reports the error.
    provider: Option<SdkTracerProvider>,
    probe: TaskHandle,
}

impl TraceExporter {
    /// Returns `None` if no collector is configured. Must be called within a tokio runtime.
    #[must_use]
    pub fn start(instance: Option<&str>) -> Option<Self> {
        let endpoint = setting("ENDPOINT")?;
        let (provider, probe_exporter) = match connect(&endpoint) {
            Ok(exporter) => {
                let builder = SdkTracerProvider::builder().with_resource(resource(instance));
                let provider = builder.with_batch_exporter(exporter).build();
                global::set_tracer_provider(provider.clone());
                tracing::info!("sending spans of sampled traces to the OpenTelemetry collector");
                // The provider has consumed the exporter, so the probe needs a second one.
                (Some(provider), connect(&endpoint))
            }
            Err(error) => (None, Err(error)),
        };

        let probe_task = tasks::spawn(TaskKind::TraceProbe, Arc::new(probe_exporter), move |exporter| {
            probe(endpoint.clone(), exporter)
        });
        Some(Self { provider, probe: probe_task })
    }

    /// Flushes pending spans.
    pub async fn stop(self) {
        drop(self.probe);
        let Some(provider) = self.provider else { return };
        if let Ok(Err(error)) = tokio::task::spawn_blocking(move || provider.shutdown()).await {
            tracing::warn!(%error, "cannot send the last spans to the collector");
        }
    }
}

fn resource(instance: Option<&str>) -> Resource {
    let detected = Resource::builder().build().get(&Key::new("service.name"));
    // `unknown_service` is the library's default if the environment sets no name.
    let name = detected.filter(|name| !name.as_str().starts_with("unknown_service"));
    let instance = instance.map(|name| KeyValue::new("service.instance.id", name.to_owned()));
    Resource::builder()
        .with_service_name(name.unwrap_or_else(|| "featuregrid".into()))
        .with_attributes(instance)
        .build()
}

fn connect(endpoint: &str) -> anyhow::Result<SpanExporter> {
    let builder = SpanExporter::builder().with_tonic();
    if endpoint.starts_with("http://") {
        return Ok(builder.build()?);
    }

    // The library reads none of these variables, and trusts no authority by default.
    let file = |name| setting(name).map(|path| std::fs::read(&path).context(path)).transpose();
    let mut tls = match file("CERTIFICATE")? {
        Some(pem) => ClientTlsConfig::new().ca_certificate(Certificate::from_pem(pem)),
        None => ClientTlsConfig::new().with_native_roots(),
    };
    if let (Some(certificate), Some(key)) = (file("CLIENT_CERTIFICATE")?, file("CLIENT_KEY")?) {
        tls = tls.identity(Identity::from_pem(certificate, key));
    }
    Ok(builder.with_tls_config(tls).build()?)
}

/// Tests the collector periodically, and reports an obstacle for as long as the test fails.
async fn probe(endpoint: String, exporter: Arc<anyhow::Result<SpanExporter>>) {
    let obstacle = ObstacleReporter::new(ObstacleCause::TraceCollector);
    let help = match setting("PROTOCOL").filter(|protocol| protocol != "grpc") {
        Some(protocol) => format!(
            "featuregrid sends spans over gRPC, not {protocol}; specify the collector's gRPC port, usually 4317"
        ),
        None => "start the collector, or correct the variables OTEL_EXPORTER_OTLP_* and restart the node".to_owned(),
    };
    // Credentials in the URL must not reach `status`.
    let collector = endpoint.rsplit('@').next().unwrap_or_default();

    loop {
        let result = match &*exporter {
            Ok(exporter) => exporter.export(Vec::new()).await.map_err(|error| error.to_string()),
            Err(error) => Err(format!("{error:#}").replace(&endpoint, collector)),
        };
        match result {
            Ok(()) => obstacle.clear(),
            Err(error) => obstacle.report(format!("the trace collector {collector}: {error}"), &help),
        }
        tokio::time::sleep(PROBE_INTERVAL).await;
    }
}

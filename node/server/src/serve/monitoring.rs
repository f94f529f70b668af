//! The monitoring endpoints: `/metrics` and the probes `/livez` and `/readyz`.

mod exposition;
mod sample;
#[cfg(test)]
mod tests;

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use axum::Router;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use featuregrid_access::{AccessControl, CallRefusal, ClientApi};
use featuregrid_base::obstacles;
use featuregrid_protocol::diagnostics::quotation::QuotationPolicy;
use thiserror::Error;
use tokio::sync::Mutex;

use self::sample::sample;
use super::PortSecurity;
use crate::listening::{BoundPort, RunningServer};
use crate::node::Node;
use crate::telemetry::access::encode_access;
use crate::telemetry::metrics::encode_obstacles;
use crate::telemetry::watchdog;

/// How long a scrape waits for shards and brokers before it returns the previous values. Prometheus times out after 10
/// s.
const SAMPLE_TIMEOUT: Duration = Duration::from_secs(2);

/// The monitoring address cannot be bound.
#[derive(Debug, Error)]
#[error("metrics on {0}: {1}; choose another --metrics, or `--metrics off`")]
pub struct ListenError(String, std::io::Error);

/// The HTTP server, which runs from process start, so that a node with a long recovery passes its liveness probe.
pub struct MonitoringServer {
    listening: RunningServer,
    state: Arc<MonitoringState>,
}

#[derive(Default)]
struct MonitoringState {
    /// Empty while the node starts.
    node: OnceLock<Arc<Node>>,
    access: Option<Arc<AccessControl>>,
    is_serving: AtomicBool,
    /// Serializes sampling, so that concurrent scrapes do not pile up requests at the shards.
    sample_lock: Mutex<()>,
}

impl MonitoringServer {
    /// Starts the server: live but not ready, and without metrics until a node is attached.
    pub async fn start(listen: &str, security: &PortSecurity) -> Result<Self, ListenError> {
        let refused = |error| ListenError(listen.to_owned(), error);
        let port = BoundPort::bind(listen).await.map_err(refused)?;
        let state = Arc::new(MonitoringState { access: security.access.clone(), ..MonitoringState::default() });
        let routes = Router::new()
            .route("/metrics", get(metrics))
            .route("/livez", get(live))
            .route("/readyz", get(ready))
            .with_state(Arc::clone(&state));

        let listening = security.serve_metrics(port, security.guard(ClientApi::Metrics, routes, CallRefusal::as_text));
        let tls = security.tls(ClientApi::Metrics).is_some();
        tracing::info!(address = %listening.address, tls, "metrics at /metrics, probes at /livez and /readyz");
        Ok(Self { listening, state })
    }

    /// Attaches the node, which enables `/metrics`.
    pub fn attach(&self, node: &Arc<Node>) {
        if self.state.node.set(Arc::clone(node)).is_err() {
            tracing::error!("two nodes use the same metrics port");
        }
    }

    /// Sets whether the node has the state that reads need.
    pub fn set_serving(&self, is_serving: bool) {
        self.state.is_serving.store(is_serving, Ordering::Relaxed);
    }

    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.listening.address
    }

    /// Stops accepting scrapes and waits briefly for those in flight.
    pub async fn stop(self) {
        self.listening.stop(SAMPLE_TIMEOUT).await;
    }
}

async fn live() -> (StatusCode, String) {
    let stalls = watchdog::stalls().join("\n");
    if stalls.is_empty() {
        return (StatusCode::OK, "alive\n".to_owned());
    }
    tracing::error!(error = stalls, "the liveness probe is failing");
    (StatusCode::SERVICE_UNAVAILABLE, stalls + "\n")
}

/// The readiness probe. After state is recovered, readiness does not depend on peers, Kafka or the object store. The
/// body lists the *obstacles* that the node is waiting for, but such a node still answers reads.
async fn ready(State(state): State<Arc<MonitoringState>>) -> Response {
    let is_leaving =
        |node: &Arc<Node>| node.cluster_members.as_ref().is_some_and(|cluster_members| cluster_members.is_leaving());
    let unready = |why| (StatusCode::SERVICE_UNAVAILABLE, why);
    let (code, summary) = match state.node.get() {
        None => unready("the node is starting"),
        Some(node) if !state.is_serving.load(Ordering::Relaxed) => {
            let have_brokers_answered = node.progress.rebuild.has_begun();
            if state.access.as_ref().is_some_and(|access| access.awaits_keys()) {
                unready(
                    "the node is waiting up to a minute for the keys of an issuer; its log says why they are missing",
                )
            } else if have_brokers_answered {
                unready("the node is reading the records since its last snapshot")
            } else {
                unready("the node started without its brokers")
            }
        }
        Some(node) if is_leaving(node) => unready("the node is handing over its ranges"),
        Some(node) if node.clock.require_right().is_err() => unready("the clock of the node is wrong"),
        Some(_) => (StatusCode::OK, "ready"),
    };

    let lines: String =
        obstacles::visible(QuotationPolicy::Hide).iter().map(|obstacle| obstacles::describe(obstacle) + "\n").collect();
    (code, format!("{summary}\n{lines}")).into_response()
}

async fn metrics(State(state): State<Arc<MonitoringState>>, headers: HeaderMap) -> Response {
    let Some(node) = state.node.get() else {
        if obstacles::active().is_empty() {
            return (StatusCode::SERVICE_UNAVAILABLE, "the node is starting\n").into_response();
        }
        return exposition::reply(&headers, encode_obstacles());
    };

    let sampling = async {
        let _guard = state.sample_lock.lock().await;
        sample(node).await;
    };
    if tokio::time::timeout(SAMPLE_TIMEOUT, sampling).await.is_err() {
        tracing::debug!("shards or brokers are slow; metrics show the previous values");
    }

    let access_metrics = match &state.access {
        Some(access) => encode_access(&access.sample()),
        None => Ok(String::new()),
    };
    exposition::reply(&headers, access_metrics.and_then(|page| Ok(page + &node.metrics.encode()?)))
}

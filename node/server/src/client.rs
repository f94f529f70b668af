//! gRPC connections from commands to a running node.

mod channel;

use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use featuregrid_base::error::ClassifiedError;
use featuregrid_base::retry::RetryPolicy;
use featuregrid_protocol::wire::v1::activity_client::ActivityClient;
use featuregrid_protocol::wire::v1::admin_client::AdminClient;
use featuregrid_protocol::wire::v1::feature_grid_client::FeatureGridClient;
use featuregrid_protocol::wire::v1::sinks_client::SinksClient;
use featuregrid_protocol::wire::v1::tables_client::TablesClient;
use featuregrid_protocol::wire::v1::{GetFeaturesRequest, GetRangesRequest, Range};
use tonic::transport::{Channel, Endpoint};

pub use self::channel::NodeChannel;
use crate::config;
use crate::tls::{self, NodeDialer, ProbeFailure, TlsContext};

/// Large enough for a full read of a wide view.
const REPLY_BYTES_MAX: usize = 64 << 20;

/// Like [`connect`], for the admin service.
pub async fn admin(address: &str, timeout: Duration) -> anyhow::Result<AdminClient<NodeChannel>> {
    Ok(AdminClient::new(channel(address, timeout).await?).max_decoding_message_size(REPLY_BYTES_MAX))
}

pub async fn activity(address: &str) -> anyhow::Result<ActivityClient<NodeChannel>> {
    Ok(ActivityClient::new(channel(address, Duration::ZERO).await?).max_decoding_message_size(REPLY_BYTES_MAX))
}

pub async fn sinks(address: &str) -> anyhow::Result<SinksClient<NodeChannel>> {
    Ok(SinksClient::new(channel(address, Duration::ZERO).await?).max_decoding_message_size(REPLY_BYTES_MAX))
}

/// # Errors
/// No node answers within `timeout`.
pub async fn tables(address: &str, timeout: Duration) -> anyhow::Result<TablesClient<NodeChannel>> {
    Ok(TablesClient::new(channel(address, timeout).await?))
}

/// Connects to a node, retrying for `timeout` in case it is still starting.
pub async fn connect(address: &str, timeout: Duration) -> anyhow::Result<FeatureGridClient<NodeChannel>> {
    Ok(FeatureGridClient::new(channel(address, timeout).await?).max_decoding_message_size(REPLY_BYTES_MAX))
}

/// Lists the cluster's key ranges. With `busy`, also fetches the keys with the most events.
pub async fn all_ranges(client: &mut AdminClient<NodeChannel>, busy: bool) -> anyhow::Result<Vec<Range>> {
    described_ranges(client, GetRangesRequest { busy, sizes: false }).await
}

pub async fn described_ranges(
    client: &mut AdminClient<NodeChannel>,
    request: GetRangesRequest,
) -> anyhow::Result<Vec<Range>> {
    Ok(client.get_ranges(request).await.map_err(ClassifiedError::from)?.into_inner().ranges)
}

/// A connector with the TLS certificates and the token from the configuration file or the environment.
pub fn dial() -> anyhow::Result<NodeDialer> {
    // Only the TLS settings and the token are used, because the rest of the configuration may be meant for a node.
    let effective = config::effective(None, &[])?;
    let tls = config::tls(&effective)?.map(TlsContext::load).transpose();
    let dialer = NodeDialer::new(tls.context("cannot load the certificates of `tls`")?);
    Ok(dialer.with_credential(config::client_credential(&effective)?))
}

/// Explains why calls will fail although the port accepts connections.
async fn explain_wrong_endpoint(channel: &Channel, dial: &NodeDialer, endpoint: &Endpoint) -> Option<String> {
    let advice = format!("set --address to the node's --listen, by default {}", config::ADDRESS);
    match tls::probe_endpoint(channel).await? {
        ProbeFailure::Tls(why) => Some(why),
        ProbeFailure::NotHttp2(tls) => Some(format!("{tls}; or it is not a gRPC port: {advice}")),
        ProbeFailure::NoHealthService => {
            // A proxy may forward only the node's own services, so try one. An empty read has no effect.
            let mut client = FeatureGridClient::new(dial.authorize(channel.clone(), endpoint));
            let read = client.get_features(GetFeaturesRequest::default()).await;
            read.is_err_and(|status| tls::is_unknown_service(&status)).then(|| {
                format!(
                    "this is not the gRPC port for clients, but may be the port for peers, Feast or metrics; {advice}"
                )
            })
        }
    }
}

async fn channel(address: &str, timeout: Duration) -> anyhow::Result<NodeChannel> {
    let dial = dial()?;
    let uri = if address.contains("://") { address.to_owned() } else { format!("http://{address}") };
    let endpoint =
        Endpoint::from_shared(uri).with_context(|| format!("`{address}` is not an address; write HOST:PORT"))?;
    let endpoint = endpoint.connect_timeout(Duration::from_secs(2)).tcp_nodelay(true);

    let begin = Instant::now();
    let mut backoff = RetryPolicy::TRANSITION.backoff();
    loop {
        let error = match dial.connect(&endpoint).await {
            Ok(channel) => match explain_wrong_endpoint(&channel, &dial, &endpoint).await {
                Some(why) => bail!("{address}: {why}"),
                None => return Ok(NodeChannel::new(dial.authorize(channel, &endpoint), address)),
            },
            Err(error) => error,
        };

        if let Some(why) = tls::explain_tls_error(&error) {
            bail!("{address}: {why}");
        }
        if begin.elapsed() >= timeout {
            let hint = "start one with `featuregrid serve` or `featuregrid demo`, or set --address";
            return Err(error).with_context(|| format!("no node answers at {address}: {hint}"));
        }
        backoff.pause().await;
    }
}

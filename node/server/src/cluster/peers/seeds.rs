//! Asks the seed nodes whether they are already members of a cluster, before this node joins or creates one.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use featuregrid_base::retry::RetryPolicy;
use featuregrid_protocol::ids::Nonce;
use featuregrid_protocol::wire::peer::Sealed;
use featuregrid_protocol::wire::peer::peer_client::PeerClient;
use futures_util::future::join_all;
use tonic::Code;
use tonic::transport::Endpoint;

use crate::cluster::gossip::ClusterKeyring;
use crate::tls::NodeDialer;

/// The placeholder cluster id for encrypting messages before the real one is known.
pub(super) const ANY_CLUSTER: Nonce = Nonce(0);
/// How long a request to an address may take, at which no node may run.
pub(crate) const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a failing DNS lookup is retried. The name of a headless service appears only with its first pod.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(3);

/// A seed that is a member of some cluster.
#[derive(Clone, Debug)]
pub struct JoinedSeed {
    pub address: SocketAddr,
    /// The location of the seed's object store. `None` if the seed runs an earlier release, or has other gossip keys.
    pub store: Option<String>,
}

pub(super) struct SeedProbe<'a> {
    pub(super) keyring: &'a ClusterKeyring,
    pub(super) dialer: &'a NodeDialer,
}

impl SeedProbe<'_> {
    /// Asks all seeds and returns one that has joined a cluster, preferring one that names its store.
    pub(super) async fn find(&self, seeds: &[String]) -> Option<JoinedSeed> {
        let addresses = join_all(seeds.iter().map(|name| resolve(name))).await.concat();
        let replies = join_all(addresses.into_iter().map(|address| self.ask(address))).await;
        replies.into_iter().flatten().max_by_key(|seed| seed.store.is_some())
    }

    /// Returns `None` if the node is unreachable or has not joined a cluster.
    pub(super) async fn ask(&self, address: SocketAddr) -> Option<JoinedSeed> {
        tokio::time::timeout(PROBE_TIMEOUT, self.request_store(address)).await.ok()?
    }

    async fn request_store(&self, address: SocketAddr) -> Option<JoinedSeed> {
        let endpoint = Endpoint::from_shared(format!("http://{address}")).ok()?;
        let mut client = PeerClient::new(self.dialer.connect(&endpoint).await.ok()?);

        let request = Sealed { body: self.keyring.seal(ANY_CLUSTER, &[]) };
        let reply = match client.store(request.clone()).await {
            // An earlier release lacks this call, so fall back to `ask`. A seed that has joined a cluster cannot
            // decrypt that request, and reveals itself by replying with `PermissionDenied`.
            Err(status) if status.code() == Code::Unimplemented => client.ask(request).await,
            reply => reply,
        };

        let store = match reply {
            Ok(reply) => self.keyring.open(ANY_CLUSTER, &reply.into_inner().body),
            // Only a member of a cluster tries to decrypt the request. The store of this seed remains unknown.
            Err(status) if status.code() == Code::PermissionDenied => None,
            Err(_) => return None,
        };
        Some(JoinedSeed { address, store: store.and_then(|bytes| String::from_utf8(bytes).ok()) })
    }
}

/// Looks up each name once, and leaves out those that cannot be resolved now.
pub(super) async fn current_addresses(seeds: &[String]) -> Vec<SocketAddr> {
    let lookups = seeds.iter().map(|name| tokio::time::timeout(PROBE_TIMEOUT, tokio::net::lookup_host(name)));
    join_all(lookups).await.into_iter().filter_map(|lookup| lookup.ok()?.ok()).flatten().collect()
}

async fn resolve(name: &str) -> Vec<SocketAddr> {
    let deadline = Instant::now() + RESOLVE_TIMEOUT;
    let mut backoff = RetryPolicy::OUTAGE.backoff();
    loop {
        if let Ok(addresses) = tokio::net::lookup_host(name).await {
            return addresses.collect();
        }
        let can_retry = backoff.pause_before(deadline).await;
        if !can_retry {
            return Vec::new();
        }
    }
}

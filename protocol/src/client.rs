//! The Rust client. Each read goes to the node that owns most of its keys. If that node is unavailable, the client
//! *fails over* to another. If the node is slow, the client *hedges*: it asks a second node too, and takes the first
//! reply.
//!
//! - `routes`: the order in which nodes are tried, from members and ranges that are refreshed every second.
//! - [`hedged`]: tries them; `budget` limits the share of requests that are hedged, or repeated after an overload.
//! - [`ClientCredential`]: the API token or JWT of the calls. [`ClientTls`]: the certificate files.
//! - [`UnresponsiveNodes`]: tracks unresponsive nodes, which are tried last.

mod budget;
mod credential;
mod hedging;
mod unresponsive_nodes;
mod routes;
mod tls;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::hash::{Hash as _, Hasher as _};
use std::marker::PhantomData;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use parking_lot::{Mutex, MutexGuard};
use prost::Message as _;
use prost::bytes::Bytes;
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Status, TimeoutExpired};
use xxhash_rust::xxh3::Xxh3Default;

use self::budget::RetryBudget;
pub use self::credential::{AuthorizedChannel, ClientCredential, TOKEN_WITHHELD, is_loopback};
pub use self::hedging::{HEDGE_AFTER, RetryCause, hedged};
use self::routes::RoutingTable;
pub use self::tls::ClientTls;
pub use self::unresponsive_nodes::UnresponsiveNodes;
use crate::wire::codec::EncodedCodec;
use crate::wire::v1::admin_client::AdminClient;
use crate::wire::v1::{GetFeaturesRequest, GetFeaturesResponse, GetMembersRequest, GetRangesRequest};
use crate::wire::{FeatureMatrix, GET_FEATURES, KnownLayout, OVERLOADED_TRAILER};

/// The maximum number of cached reply layouts, each of which has the feature names for one kind of request.
const LAYOUTS_MAX: usize = 1024;
/// Maximum reply size; enough for a full read of a wide view.
const REPLY_BYTES_MAX: usize = 64 << 20;
/// How often members and ranges are fetched.
const REFRESH_INTERVAL: Duration = Duration::from_secs(1);
const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);
/// Interval and timeout of keep-alive pings: an unresponsive connection is closed after twice this time.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClientTimeouts {
    /// Total time to wait for a reply.
    pub deadline: Duration,
    /// Delay before a hedged request is sent to a second node. In the long run, at most 10 % of requests are hedged.
    pub hedge_after: Duration,
}

impl Default for ClientTimeouts {
    /// Suitable for a model that serves interactive requests.
    fn default() -> Self {
        Self { deadline: Duration::from_millis(250), hedge_after: HEDGE_AFTER }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClientStats {
    /// Requests that were also sent to a second node because the first was slow.
    pub hedged: u64,
    /// Requests that were retried on another node after a failure.
    pub failovers: u64,
}

/// A client of a cluster. Clones share connections and routing state.
#[derive(Clone)]
pub struct Client(Arc<ClientState>);

/// Creates a channel for an endpoint, and is called again after the channel's connection has failed. The endpoints of
/// discovered nodes have the scheme `http`, for which tonic ignores `tls_config`. For TLS, use [`Client::connect_tls`].
pub type ChannelFactory = Box<dyn Fn(Endpoint) -> Result<Channel, Status> + Send + Sync>;

struct ClientState {
    timeouts: ClientTimeouts,
    credential: ClientCredential,
    channel_factory: ChannelFactory,
    routes: ArcSwap<RoutingTable>,
    channels: Mutex<BTreeMap<String, Arc<AuthorizedChannel>>>,
    budget: Mutex<RetryBudget>,
    unresponsive_nodes: Mutex<UnresponsiveNodes<String>>,
    stats: Mutex<ClientStats>,
    /// Reply layouts, by the hash of the requested names. The node verifies each, so a collision only enlarges a reply.
    layouts: Mutex<BTreeMap<u64, KnownLayout>>,
    /// The warnings that have already been logged.
    warnings: Mutex<BTreeSet<String>>,
    is_closed: AtomicBool,
}

impl Client {
    /// Connects to seed nodes given as `HOST:PORT` and discovers the other nodes. Must be called within a tokio
    /// runtime. Nodes on loopback get the token of [`ClientCredential::from_environment`].
    ///
    /// # Errors
    /// An address is invalid.
    pub fn connect(addresses: &[String], timeouts: ClientTimeouts) -> Result<Self, Status> {
        Self::connect_with(Box::new(|endpoint| Ok(endpoint.connect_lazy())), addresses, timeouts)
    }

    /// Like [`Self::connect`], over TLS.
    ///
    /// # Errors
    /// An address or a file is invalid.
    pub fn connect_tls(
        tls: ClientTls,
        credential: ClientCredential,
        addresses: &[String],
        timeouts: ClientTimeouts,
    ) -> Result<Self, Status> {
        Self::connect_as(credential.over_tls(), tls.into_channel_factory()?, addresses, timeouts)
    }

    /// Like [`Self::connect`], with a custom way to create channels.
    ///
    /// # Errors
    /// An address is invalid.
    pub fn connect_with(
        channel_factory: ChannelFactory,
        addresses: &[String],
        timeouts: ClientTimeouts,
    ) -> Result<Self, Status> {
        Self::connect_as(ClientCredential::from_environment(), channel_factory, addresses, timeouts)
    }

    /// Like [`Self::connect_with`], with a token. If the channels use TLS, call [`ClientCredential::over_tls`].
    ///
    /// # Errors
    /// An address is invalid.
    pub fn connect_as(
        credential: ClientCredential,
        channel_factory: ChannelFactory,
        addresses: &[String],
        timeouts: ClientTimeouts,
    ) -> Result<Self, Status> {
        for address in addresses {
            endpoint(address)?;
        }

        let shared = Arc::new(ClientState {
            timeouts,
            credential,
            channel_factory,
            routes: ArcSwap::from_pointee(RoutingTable::from_seeds(addresses)),
            channels: Mutex::default(),
            budget: Mutex::default(),
            unresponsive_nodes: Mutex::default(),
            stats: Mutex::default(),
            layouts: Mutex::default(),
            warnings: Mutex::default(),
            is_closed: AtomicBool::new(false),
        });

        let weak = Arc::downgrade(&shared);
        #[expect(clippy::disallowed_methods, reason = "the client does I/O: a task keeps its map up to date")]
        tokio::spawn(async move {
            while let Some(state) = weak.upgrade()
                && !state.is_closed.load(Ordering::Relaxed)
            {
                state.refresh().await;
                // Do not keep the client alive during the sleep.
                drop(state);
                tokio::time::sleep(REFRESH_INTERVAL).await;
            }
        });
        Ok(Self(shared))
    }

    #[must_use]
    pub fn stats(&self) -> ClientStats {
        *self.0.stats.lock()
    }

    /// Reads features in a packed reply, which costs less than [`Self::get_features`]. It also works with nodes of
    /// earlier releases.
    ///
    /// # Errors
    /// As [`Self::get_features`].
    pub async fn read(&self, request: GetFeaturesRequest) -> Result<FeatureMatrix, Status> {
        // A packed reply has the values apart from their names, which are in a layout. Send the id of the cached
        // layout, so that the node can omit the layout if it is unchanged.
        let mut hasher = Xxh3Default::new();
        (&request.views, &request.service, &request.features).hash(&mut hasher);
        let known = self.0.layouts.lock().get(&hasher.finish()).cloned().unwrap_or_default();
        let known_layout = known.id;

        let request = GetFeaturesRequest { packed: true, packed_vectors: true, known_layout, ..request };
        let matrix = FeatureMatrix::new(self.get_features(request).await?, known)
            .ok_or_else(|| Status::internal("cannot read the packed reply; use the client of the node's release"))?;

        if matrix.layout().id != known_layout {
            let mut layouts = self.0.layouts.lock();
            if layouts.len() == LAYOUTS_MAX {
                layouts.pop_first();
            }
            layouts.insert(hasher.finish(), matrix.layout().clone());
        }
        Ok(matrix)
    }

    /// Reads features, and returns the message of the reply.
    ///
    /// # Errors
    /// The status from the last node tried, or [`Code::DeadlineExceeded`] if no node replied in time.
    pub async fn get_features(&self, request: GetFeaturesRequest) -> Result<GetFeaturesResponse, Status> {
        let sending = self.0.send_despite_closed_connections(&request);
        #[expect(clippy::disallowed_methods, reason = "the client does I/O: it waits for replies")]
        let answered = tokio::time::timeout(self.0.timeouts.deadline, sending).await;
        let reply =
            answered.unwrap_or_else(|_| Err(Status::deadline_exceeded("no node answered within the deadline")))?;

        for sentence in reply.warnings() {
            let is_new = self.0.warnings.lock().insert(sentence.clone());
            if is_new {
                tracing::warn!("{sentence}");
            }
        }
        Ok(reply)
    }
}

/// Whether the request may succeed on another node.
fn is_retryable(status: &Status) -> bool {
    matches!(status.code(), Code::Unavailable | Code::Cancelled | Code::Unknown | Code::Internal)
}

/// Whether the connection has failed or was closed. A node's status has no source, and an expired deadline says nothing
/// about the connection.
fn is_connection_failure(status: &Status) -> bool {
    let mut causes = std::iter::successors(status.source(), |&cause| cause.source());
    status.source().is_some() && !causes.any(<dyn Error>::is::<TimeoutExpired>)
}

fn endpoint(address: &str) -> Result<Endpoint, Status> {
    let uri = if address.contains("://") { address.to_owned() } else { format!("http://{address}") };
    let endpoint = Endpoint::from_shared(uri)
        .and_then(|endpoint| endpoint.user_agent(concat!("featuregrid-rust/", env!("CARGO_PKG_VERSION"))))
        .map_err(|_| Status::invalid_argument(format!("`{address}` is not an address; write HOST:PORT")))?;
    Ok(endpoint
        .connect_timeout(CONNECT_TIMEOUT)
        .http2_keep_alive_interval(KEEP_ALIVE_INTERVAL)
        .keep_alive_timeout(KEEP_ALIVE_INTERVAL)
        .tcp_nodelay(true))
}

impl ClientState {
    fn channel(&self, address: &str) -> Result<Arc<AuthorizedChannel>, Status> {
        let mut channels = self.channels.lock();
        if let Some(channel) = channels.get(address) {
            return Ok(Arc::clone(channel));
        }

        let endpoint = endpoint(address)?;
        let channel = Arc::new(self.credential.authorize((self.channel_factory)(endpoint.clone())?, endpoint.uri()));
        channels.insert(address.to_owned(), Arc::clone(&channel));
        Ok(channel)
    }

    /// Lets the next call create a channel, because the failed one would reconnect with its old certificates. Calls
    /// that still use the failed channel can finish.
    fn discard_channel(&self, failed: &Arc<AuthorizedChannel>) {
        self.channels.lock().retain(|_, channel| !Arc::ptr_eq(channel, failed));
    }

    fn count(&self, count: impl Fn(&mut ClientStats)) {
        count(&mut self.stats.lock());
    }

    /// Sends a request, and repeats it once if its connection has failed, for example because a proxy sent GOAWAY. A
    /// request that may have failed because of a missed keep-alive ping is repeated until the caller's deadline.
    #[expect(clippy::disallowed_methods, reason = "the client does I/O: it times its connections")]
    async fn send_despite_closed_connections(
        &self,
        request: &GetFeaturesRequest,
    ) -> Result<GetFeaturesResponse, Status> {
        let encoded = Bytes::from(request.encode_to_vec());
        let mut is_first_round = true;
        loop {
            let began = std::time::Instant::now();
            let order = self.routes.load().order(request);
            let result = self.send(order, encoded.clone(), request.decision_id.is_empty()).await;

            let may_be_missed_ping = began.elapsed() >= KEEP_ALIVE_INTERVAL;
            let may_repeat = is_first_round || may_be_missed_ping;
            if !may_repeat || !result.as_ref().is_err_and(is_connection_failure) {
                return result;
            }
            is_first_round = false;
        }
    }

    /// Sends an encoded request to the nodes in order, and hedges if a node is slow. A decision is not hedged, because
    /// both nodes would log it.
    async fn send(
        &self,
        mut order: Vec<String>,
        request: Bytes,
        may_hedge: bool,
    ) -> Result<GetFeaturesResponse, Status> {
        // Each request adds a fraction of a retry to the budget.
        self.budget.lock().earn();
        self.unresponsive_nodes().order(&mut order);

        let last_error = Mutex::new(None);
        // `None` lets `hedged` try the next node. Any other result is final.
        let send = |address| async {
            match self.send_to(address, request.clone()).await {
                Err(status) if is_retryable(&status) => {
                    *last_error.lock() = Some(status);
                    None
                }
                result => Some(result),
            }
        };
        let may_retry = |cause| {
            (may_hedge || !matches!(cause, RetryCause::Hedge)) && self.may_retry(cause, last_error.lock().as_ref())
        };
        let result = hedged(order, &self.unresponsive_nodes, self.timeouts.hedge_after, send, may_retry).await;
        let unavailable = || Status::unavailable("no node in the cluster is responding; run `featuregrid members`");
        result.unwrap_or_else(|| Err(last_error.into_inner().unwrap_or_else(unavailable)))
    }

    async fn send_to(&self, address: String, request: Bytes) -> Result<GetFeaturesResponse, Status> {
        let channel = self.channel(&address)?;
        let mut client = Grpc::new(AuthorizedChannel::clone(&channel)).max_decoding_message_size(REPLY_BYTES_MAX);
        client.ready().await.map_err(|error| Status::unavailable(format!("{address} is not ready: {error}")))?;
        let mut request = Request::new(request);
        request.set_timeout(self.timeouts.deadline);
        let reply = client.unary(request, PathAndQuery::from_static(GET_FEATURES), EncodedCodec(PhantomData)).await;
        if reply.as_ref().is_err_and(is_connection_failure) {
            self.discard_channel(&channel);
        }

        // Without TLS, the token is sent only to loopback addresses. Explain that if it caused the refusal.
        let is_withheld = || endpoint(&address).is_ok_and(|node| self.credential.is_withheld_from(node.uri()));
        let reply = reply.map_err(|status| match status.code() {
            Code::Unauthenticated if is_withheld() => Status::unauthenticated(format!("{address}: {TOKEN_WITHHELD}")),
            _ => status,
        })?;
        self.unresponsive_nodes().record_reply(&address);
        Ok(reply.into_inner())
    }

    /// Decides whether another node may be tried. Hedges, and failovers after an overload, are paid from the budget.
    fn may_retry(&self, cause: RetryCause, last_error: Option<&Status>) -> bool {
        let is_overloaded = last_error.is_some_and(|status| status.metadata().contains_key(OVERLOADED_TRAILER));
        let needs_budget = is_overloaded || matches!(cause, RetryCause::Hedge);
        if needs_budget {
            let is_paid = self.budget.lock().spend();
            if !is_paid {
                return false;
            }
        }

        match cause {
            RetryCause::Failover => self.count(|stats| stats.failovers += 1),
            RetryCause::Hedge => self.count(|stats| stats.hedged += 1),
        }
        true
    }

    fn unresponsive_nodes(&self) -> MutexGuard<'_, UnresponsiveNodes<String>> {
        self.unresponsive_nodes.lock()
    }

    /// Fetches members and range owners from the first node that replies.
    async fn refresh(&self) {
        let known = self.routes.load_full();
        let mut addresses = known.addresses_and_seeds();
        self.unresponsive_nodes().order(&mut addresses);

        for address in &addresses {
            let Ok(channel) = self.channel(address) else { continue };
            let fetch = async {
                let mut admin =
                    AdminClient::new(AuthorizedChannel::clone(&channel)).max_decoding_message_size(REPLY_BYTES_MAX);
                let members = admin.get_members(GetMembersRequest {}).await?.into_inner().members;
                let ranges = admin.get_ranges(GetRangesRequest::default()).await?.into_inner().ranges;
                Ok::<_, Status>((members, ranges))
            };
            #[expect(clippy::disallowed_methods, reason = "the client does I/O: it waits for replies")]
            let Ok(fetched) = tokio::time::timeout(CONNECT_TIMEOUT, fetch).await else { continue };
            if fetched.as_ref().is_err_and(is_connection_failure) {
                self.discard_channel(&channel);
            }
            let Ok((members, ranges)) = fetched else { continue };

            let routes = RoutingTable::of(&known, &members, &ranges);
            let wanted = routes.addresses_and_seeds();
            self.channels.lock().retain(|address, _| wanted.contains(address));
            self.routes.store(Arc::new(routes));
            self.unresponsive_nodes().reset();
            return;
        }
    }
}

impl Drop for ClientState {
    fn drop(&mut self) {
        self.is_closed.store(true, Ordering::Relaxed);
    }
}

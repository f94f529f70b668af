//! The Rust client. It sends each read to the node that owns most of its keys, fails over if that node is unavailable,
//! and sends a hedged request if it is slow.
//!
//! - `routes`: the order in which nodes are tried, from members and ranges that are refreshed every second.
//! - `budget`: limits the share of hedged requests.
//! - [`UnresponsiveNodes`]: tracks unresponsive nodes, which are tried last.

mod budget;
mod unresponsive_nodes;
mod routes;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use parking_lot::{Mutex, MutexGuard};
use tokio::task::JoinSet;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Status};

use self::budget::HedgingBudget;
use self::routes::RoutingTable;
pub use self::unresponsive_nodes::UnresponsiveNodes;
use crate::wire::v1::admin_client::AdminClient;
use crate::wire::v1::feature_grid_client::FeatureGridClient;
use crate::wire::v1::{GetFeaturesRequest, GetFeaturesResponse, GetMembersRequest, GetRangesRequest};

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
        Self { deadline: Duration::from_millis(250), hedge_after: Duration::from_millis(50) }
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

/// Creates a channel for an endpoint. With TLS, for example: `|endpoint|
/// Ok(endpoint.tls_config(tls.clone())?.connect_lazy())`.
pub type ChannelFactory = Box<dyn Fn(Endpoint) -> Result<Channel, Status> + Send + Sync>;

struct ClientState {
    timeouts: ClientTimeouts,
    channel_factory: ChannelFactory,
    routes: ArcSwap<RoutingTable>,
    channels: Mutex<BTreeMap<String, Channel>>,
    budget: Mutex<HedgingBudget>,
    unresponsive_nodes: Mutex<UnresponsiveNodes<String>>,
    stats: Mutex<ClientStats>,
    is_closed: AtomicBool,
}

impl Client {
    /// Connects to seed nodes given as `HOST:PORT` and discovers the other nodes. Must be called within a tokio
    /// runtime.
    ///
    /// # Errors
    /// An address is invalid.
    pub fn connect(addresses: &[String], timeouts: ClientTimeouts) -> Result<Self, Status> {
        Self::connect_with(Box::new(|endpoint| Ok(endpoint.connect_lazy())), addresses, timeouts)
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
        for address in addresses {
            endpoint(address)?;
        }
        let shared = Arc::new(ClientState {
            timeouts,
            channel_factory,
            routes: ArcSwap::from_pointee(RoutingTable::from_seeds(addresses)),
            channels: Mutex::default(),
            budget: Mutex::default(),
            unresponsive_nodes: Mutex::default(),
            stats: Mutex::default(),
            is_closed: AtomicBool::new(false),
        });
        let refreshed = Arc::downgrade(&shared);
        #[expect(clippy::disallowed_methods, reason = "the client does I/O: a task keeps its map up to date")]
        tokio::spawn(async move {
            while let Some(shared) = refreshed.upgrade().filter(|shared| !shared.is_closed.load(Ordering::Relaxed)) {
                shared.refresh().await;
                drop(shared);
                tokio::time::sleep(REFRESH_INTERVAL).await;
            }
        });
        Ok(Self(shared))
    }

    #[must_use]
    pub fn stats(&self) -> ClientStats {
        *self.0.stats.lock()
    }

    /// Reads features.
    ///
    /// # Errors
    /// The status from the last node tried, or [`Code::DeadlineExceeded`] if no node replied in time.
    pub async fn get_features(&self, request: GetFeaturesRequest) -> Result<GetFeaturesResponse, Status> {
        let routes = self.0.routes.load_full();
        let in_time = self.0.send(routes.order(&request), request);
        #[expect(clippy::disallowed_methods, reason = "the client does I/O: it waits for replies")]
        let answered = tokio::time::timeout(self.0.timeouts.deadline, in_time).await;
        answered.unwrap_or_else(|_| Err(Status::deadline_exceeded("no node answered within the deadline")))
    }
}

/// Whether the request may succeed on another node.
fn is_retryable(status: &Status) -> bool {
    matches!(status.code(), Code::Unavailable | Code::Cancelled | Code::Unknown | Code::Internal)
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
    fn channel(&self, address: &str) -> Result<Channel, Status> {
        let mut channels = self.channels.lock();
        if let Some(channel) = channels.get(address) {
            return Ok(channel.clone());
        }
        let channel = (self.channel_factory)(endpoint(address)?)?;
        channels.insert(address.to_owned(), channel.clone());
        Ok(channel)
    }

    fn count(&self, count: impl Fn(&mut ClientStats)) {
        count(&mut self.stats.lock());
    }

    /// Tries the nodes in order, and hedges if a node is slow.
    async fn send(&self, mut order: Vec<String>, request: GetFeaturesRequest) -> Result<GetFeaturesResponse, Status> {
        self.budget.lock().earn();
        self.unresponsive_nodes().order(&mut order);
        let mut in_flight = JoinSet::new();
        let mut left = order.into_iter();
        let mut last_error = Status::unavailable("no node of the cluster answers; run `featuregrid members`");
        let mut next = left.next();
        let mut latest = (String::new(), 0);
        loop {
            if let Some(address) = next.take() {
                let channel = self.channel(&address)?;
                let mut request = Request::new(request.clone());
                request.set_timeout(self.timeouts.deadline);
                latest = (address.clone(), self.unresponsive_nodes().replies(&address));
                in_flight.spawn(async move {
                    let mut client = FeatureGridClient::new(channel).max_decoding_message_size(REPLY_BYTES_MAX);
                    (address, client.get_features(request).await)
                });
            }
            let is_first = in_flight.len() == 1 && left.len() > 0;
            let wait = if is_first { self.timeouts.hedge_after } else { self.timeouts.deadline };
            #[expect(clippy::disallowed_methods, reason = "the client does I/O: it waits for replies")]
            match tokio::time::timeout(wait, in_flight.join_next()).await {
                Ok(Some(Ok((address, Ok(reply))))) => {
                    self.unresponsive_nodes().record_reply(&address);
                    return Ok(reply.into_inner());
                }
                Ok(Some(Ok((_, Err(status))))) if !is_retryable(&status) => return Err(status),
                Ok(Some(answer)) => {
                    last_error = match answer {
                        Ok((_, answer)) => answer.err().unwrap_or(last_error),
                        Err(error) => Status::internal(error.to_string()),
                    };
                    if in_flight.is_empty() {
                        next = left.next();
                        self.count(|stats| stats.failovers += u64::from(next.is_some()));
                    }
                }
                Ok(None) => return Err(last_error),
                Err(_) => {
                    let (address, replies) = &latest;
                    self.unresponsive_nodes().record_timeout(address, *replies);
                    let may = is_first && self.budget.lock().spend();
                    next = if may { left.next() } else { None };
                    self.count(|stats| stats.hedged += u64::from(may));
                }
            }
        }
    }

    fn unresponsive_nodes(&self) -> MutexGuard<'_, UnresponsiveNodes<String>> {
        self.unresponsive_nodes.lock()
    }

    /// Fetches members and range owners from the first node that replies.
    async fn refresh(&self) {
        let known = self.routes.load_full();
        let mut addresses = known.addresses().to_vec();
        self.unresponsive_nodes().order(&mut addresses);
        for address in &addresses {
            let Ok(channel) = self.channel(address) else { continue };
            let fetch = async {
                let mut admin = AdminClient::new(channel).max_decoding_message_size(REPLY_BYTES_MAX);
                let members = admin.get_members(GetMembersRequest {}).await?.into_inner().members;
                let ranges = admin.get_ranges(GetRangesRequest::default()).await?.into_inner().ranges;
                Ok::<_, Status>((members, ranges))
            };
            #[expect(clippy::disallowed_methods, reason = "the client does I/O: it waits for replies")]
            let Ok(Ok((members, ranges))) = tokio::time::timeout(CONNECT_TIMEOUT, fetch).await else { continue };
            let routes = RoutingTable::of(&known, &members, &ranges);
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

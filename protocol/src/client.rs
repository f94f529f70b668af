//! The Rust client. It sends each read to the node that owns most of its keys, fails over if that node is unavailable,
//! and sends a hedged request if it is slow.
//!
//! - `routes`: the order in which nodes are tried, from members and ranges that are refreshed every second.
//! - `budget`: limits the share of hedged requests.
//! - [`Hearing`]: tracks unresponsive nodes, which are tried last.

mod budget;
mod hearing;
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

use self::budget::Budget;
pub use self::hearing::Hearing;
use self::routes::Routes;
use crate::wire::v1::admin_client::AdminClient;
use crate::wire::v1::feature_grid_client::FeatureGridClient;
use crate::wire::v1::{GetFeaturesRequest, GetFeaturesResponse, GetMembersRequest, GetRangesRequest};

/// Maximum reply size; enough for a full read of a wide view.
const REPLY_BYTES_MAX: usize = 64 << 20;
/// How often members and ranges are fetched.
const REFRESH_EVERY: Duration = Duration::from_secs(1);
const CONNECT_MAX: Duration = Duration::from_millis(500);
/// Interval and timeout of keep-alive pings: an unresponsive connection is closed after twice this time.
const ALIVE_EVERY: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Patience {
    /// Total time to wait for a reply.
    pub deadline: Duration,
    /// Delay before a hedged request is sent to a second node. In the long run, at most 10 % of requests are hedged.
    pub hedge_after: Duration,
}

impl Default for Patience {
    /// Suitable for a model that serves interactive requests.
    fn default() -> Self {
        Self { deadline: Duration::from_millis(250), hedge_after: Duration::from_millis(50) }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Asked {
    /// Requests that were also sent to a second node because the first was slow.
    pub hedged: u64,
    /// Requests that were retried on another node after a failure.
    pub moved_on: u64,
}

/// A client of a cluster. Clones share connections and routing state.
#[derive(Clone)]
pub struct Client(Arc<Shared>);

/// Creates a channel for an endpoint. With TLS, for example: `|endpoint|
/// Ok(endpoint.tls_config(tls.clone())?.connect_lazy())`.
pub type Dial = Box<dyn Fn(Endpoint) -> Result<Channel, Status> + Send + Sync>;

struct Shared {
    patience: Patience,
    dial: Dial,
    routes: ArcSwap<Routes>,
    channels: Mutex<BTreeMap<String, Channel>>,
    budget: Mutex<Budget>,
    hearing: Mutex<Hearing<String>>,
    asked: Mutex<Asked>,
    over: AtomicBool,
}

impl Client {
    /// Connects to seed nodes given as `HOST:PORT` and discovers the other nodes. Must be called within a tokio
    /// runtime.
    ///
    /// # Errors
    /// An address is invalid.
    pub fn connect(addresses: &[String], patience: Patience) -> Result<Self, Status> {
        Self::connect_by(Box::new(|endpoint| Ok(endpoint.connect_lazy())), addresses, patience)
    }

    /// Like [`Self::connect`], with a custom way to create channels.
    ///
    /// # Errors
    /// An address is invalid.
    pub fn connect_by(dial: Dial, addresses: &[String], patience: Patience) -> Result<Self, Status> {
        for address in addresses {
            endpoint(address)?;
        }
        let shared = Arc::new(Shared {
            patience,
            dial,
            routes: ArcSwap::from_pointee(Routes::of_seeds(addresses)),
            channels: Mutex::default(),
            budget: Mutex::default(),
            hearing: Mutex::default(),
            asked: Mutex::default(),
            over: AtomicBool::new(false),
        });
        let refreshed = Arc::downgrade(&shared);
        #[expect(clippy::disallowed_methods, reason = "the client does I/O: a task keeps its map up to date")]
        tokio::spawn(async move {
            while let Some(shared) = refreshed.upgrade().filter(|shared| !shared.over.load(Ordering::Relaxed)) {
                shared.refresh().await;
                drop(shared);
                tokio::time::sleep(REFRESH_EVERY).await;
            }
        });
        Ok(Self(shared))
    }

    #[must_use]
    pub fn asked(&self) -> Asked {
        *self.0.asked.lock()
    }

    /// Reads features.
    ///
    /// # Errors
    /// The status from the last node tried, or [`Code::DeadlineExceeded`] if no node replied in time.
    pub async fn get_features(&self, request: GetFeaturesRequest) -> Result<GetFeaturesResponse, Status> {
        let routes = self.0.routes.load_full();
        let in_time = self.0.ask(routes.order(&request), request);
        #[expect(clippy::disallowed_methods, reason = "the client does I/O: it waits for replies")]
        let answered = tokio::time::timeout(self.0.patience.deadline, in_time).await;
        answered.unwrap_or_else(|_| Err(Status::deadline_exceeded("no node answered within the deadline")))
    }
}

/// Whether the request may succeed on another node.
fn is_of_node(status: &Status) -> bool {
    matches!(status.code(), Code::Unavailable | Code::Cancelled | Code::Unknown | Code::Internal)
}

fn endpoint(address: &str) -> Result<Endpoint, Status> {
    let uri = if address.contains("://") { address.to_owned() } else { format!("http://{address}") };
    let endpoint = Endpoint::from_shared(uri)
        .map_err(|_| Status::invalid_argument(format!("`{address}` is not an address; write HOST:PORT")))?;
    Ok(endpoint
        .connect_timeout(CONNECT_MAX)
        .http2_keep_alive_interval(ALIVE_EVERY)
        .keep_alive_timeout(ALIVE_EVERY)
        .tcp_nodelay(true))
}

impl Shared {
    fn channel(&self, address: &str) -> Result<Channel, Status> {
        let mut channels = self.channels.lock();
        if let Some(channel) = channels.get(address) {
            return Ok(channel.clone());
        }
        let channel = (self.dial)(endpoint(address)?)?;
        channels.insert(address.to_owned(), channel.clone());
        Ok(channel)
    }

    fn count(&self, count: impl Fn(&mut Asked)) {
        count(&mut self.asked.lock());
    }

    /// Tries the nodes in order, and hedges if a node is slow.
    async fn ask(&self, mut order: Vec<String>, request: GetFeaturesRequest) -> Result<GetFeaturesResponse, Status> {
        self.budget.lock().earn();
        self.hearing().order(&mut order);
        let mut asking = JoinSet::new();
        let mut left = order.into_iter();
        let mut refused = Status::unavailable("no node of the cluster answers; run `featuregrid members`");
        let mut next = left.next();
        let mut latest = (String::new(), 0);
        loop {
            if let Some(address) = next.take() {
                let channel = self.channel(&address)?;
                let mut request = Request::new(request.clone());
                request.set_timeout(self.patience.deadline);
                latest = (address.clone(), self.hearing().replies(&address));
                asking.spawn(async move {
                    let mut client = FeatureGridClient::new(channel).max_decoding_message_size(REPLY_BYTES_MAX);
                    (address, client.get_features(request).await)
                });
            }
            let is_first = asking.len() == 1 && left.len() > 0;
            let wait = if is_first { self.patience.hedge_after } else { self.patience.deadline };
            #[expect(clippy::disallowed_methods, reason = "the client does I/O: it waits for replies")]
            match tokio::time::timeout(wait, asking.join_next()).await {
                Ok(Some(Ok((address, Ok(reply))))) => {
                    self.hearing().answered(&address);
                    return Ok(reply.into_inner());
                }
                Ok(Some(Ok((_, Err(status))))) if !is_of_node(&status) => return Err(status),
                Ok(Some(answer)) => {
                    refused = match answer {
                        Ok((_, answer)) => answer.err().unwrap_or(refused),
                        Err(error) => Status::internal(error.to_string()),
                    };
                    if asking.is_empty() {
                        next = left.next();
                        self.count(|asked| asked.moved_on += u64::from(next.is_some()));
                    }
                }
                Ok(None) => return Err(refused),
                Err(_) => {
                    let (address, replies) = &latest;
                    self.hearing().waited(address, *replies);
                    let may = is_first && self.budget.lock().spend();
                    next = if may { left.next() } else { None };
                    self.count(|asked| asked.hedged += u64::from(may));
                }
            }
        }
    }

    fn hearing(&self) -> MutexGuard<'_, Hearing<String>> {
        self.hearing.lock()
    }

    /// Fetches members and range owners from the first node that replies.
    async fn refresh(&self) {
        let known = self.routes.load_full();
        let mut addresses = known.addresses().to_vec();
        self.hearing().order(&mut addresses);
        for address in &addresses {
            let Ok(channel) = self.channel(address) else { continue };
            let asking = async {
                let mut admin = AdminClient::new(channel).max_decoding_message_size(REPLY_BYTES_MAX);
                let members = admin.get_members(GetMembersRequest {}).await?.into_inner().members;
                let ranges = admin.get_ranges(GetRangesRequest::default()).await?.into_inner().ranges;
                Ok::<_, Status>((members, ranges))
            };
            #[expect(clippy::disallowed_methods, reason = "the client does I/O: it waits for replies")]
            let Ok(Ok((members, ranges))) = tokio::time::timeout(CONNECT_MAX, asking).await else { continue };
            let routes = Routes::of(&known, &members, &ranges);
            self.routes.store(Arc::new(routes));
            self.hearing().forgive();
            return;
        }
    }
}

impl Drop for Shared {
    fn drop(&mut self) {
        self.over.store(true, Ordering::Relaxed);
    }
}

//! The gRPC calls with which the console renders one page. Each call forwards the browser's credential, and is made
//! only if both the caller and the console have the required role.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::http::request::Parts;
use axum::http::{self, HeaderMap, HeaderValue, StatusCode, header::AUTHORIZATION};
use featuregrid_protocol::diagnostics::quotation::QuotationPolicy;
use featuregrid_protocol::wire::v1::{
    self, activity_client::ActivityClient, admin_client::AdminClient, feature_grid_client::FeatureGridClient,
    sinks_client::SinksClient, tables_client::TablesClient,
};
use parking_lot::Mutex;
use tokio::sync::OnceCell;
use tonic::transport::server::TcpConnectInfo;
use tonic::{Code, Response, Status, Streaming, body::Body};
use tower::ServiceExt as _;
use tower::util::BoxCloneSyncService;

use crate::error::PageError;

const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// The timeout for one part of a page, so that a silent node or a failing store does not hide the other parts.
const PART_TIMEOUT: Duration = Duration::from_secs(3);
const MEMBER_TIMEOUT: Duration = Duration::from_secs(1);
/// The timeout for scans, below the longest deadline that a node accepts. A scan also ends when the browser leaves.
const SCAN_TIMEOUT: Duration = Duration::from_secs(500);
/// The timeout for recent events. Long, because a node reads the end of its log at low priority.
const TAIL_TIMEOUT: Duration = Duration::from_secs(30);
/// How long the status of erasures is cached. While an erasure is pending or a node is absent, each call for it reads
/// the object store.
const ERASURES_AGE_MAX: Duration = Duration::from_secs(30);
/// The concurrency limit for a page that makes a call for each view or key.
pub(crate) const CALLS_AT_A_TIME: usize = 4;
/// All versions of the definitions come in one reply.
const REPLY_BYTES_MAX: usize = 256 << 20;

/// Carries gRPC calls to one node.
pub type ConsoleChannel = BoxCloneSyncService<http::Request<Body>, http::Response<Body>, Status>;
/// Opens a lazy channel to the `address` of a member.
pub type ConsoleDialer = Arc<dyn Fn(&str) -> Result<ConsoleChannel, Status> + Send + Sync>;

/// What the console is connected to, and what it may show.
pub struct ConsoleSettings {
    pub node: ConsoleChannel,
    /// Used only after `node` has listed the members for the same credential.
    pub dial: ConsoleDialer,
    /// The roles of the console itself: any of `read`, `define` and `operate`.
    pub roles: Vec<String>,
    /// The names in `Host` that are accepted besides IP addresses and `localhost`.
    pub hosts: Vec<String>,
}

/// What all requests share.
pub(crate) struct ConsoleBackend {
    settings: ConsoleSettings,
    /// The channels to the current cluster members, by address.
    channels: Mutex<HashMap<String, ConsoleChannel>>,
    erasures: Mutex<Option<CachedErasures>>,
}

struct CachedErasures {
    fetched: Instant,
    all: Vec<v1::ErasureStatus>,
}

impl ConsoleBackend {
    pub(crate) fn new(settings: ConsoleSettings) -> Self {
        Self { settings, channels: Mutex::default(), erasures: Mutex::default() }
    }

    pub(crate) fn hosts(&self) -> &[String] {
        &self.settings.hosts
    }

    fn channel(&self, address: &str) -> Result<ConsoleChannel, Status> {
        let mut channels = self.channels.lock();
        if let Some(channel) = channels.get(address) {
            return Ok(channel.clone());
        }
        let channel = (self.settings.dial)(address)?;
        channels.insert(address.to_owned(), channel.clone());
        Ok(channel)
    }
}

pub(crate) struct NodeCalls {
    backend: Arc<ConsoleBackend>,
    headers: HeaderMap,
    node: ConsoleChannel,
    /// The caller's identity; `None` if the node runs a release without access control.
    identity: Option<v1::GetIdentityResponse>,
    description: OnceCell<Result<Option<v1::Description>, PageError>>,
}

impl NodeCalls {
    pub(crate) async fn for_request(backend: Arc<ConsoleBackend>, request: &Parts) -> Result<Self, PageError> {
        let mut headers = HeaderMap::from_iter(
            request.headers.get(AUTHORIZATION).map(|credential| (AUTHORIZATION, credential.clone())),
        );
        // Without `operate`, messages must not quote records. The node does not know the console's roles, so a header
        // asks for that.
        if !backend.settings.roles.iter().any(|role| role == "operate") {
            headers.insert(QuotationPolicy::HIDE_HEADER, HeaderValue::from_static("true"));
        }

        let node = authorized(backend.settings.node.clone(), headers.clone(), request.extensions.get().cloned());
        let mut client = FeatureGridClient::new(node.clone());
        let identity = match within(CALL_TIMEOUT, client.get_identity(v1::GetIdentityRequest {})).await {
            Err(status) if status.code() == Code::Unimplemented => None,
            reply => Some(reply?),
        };
        Ok(Self { backend, headers, node, identity, description: OnceCell::new() })
    }

    /// Both the console and the caller must have the role. `operate` opens the pages of `read` too.
    pub(crate) fn require(&self, role: &str) -> Result<(), PageError> {
        let is_in = |roles: &[String]| roles.iter().any(|held| held == role || held == "operate");
        let lacking: &str = if !is_in(&self.backend.settings.roles) {
            "console.roles"
        } else if let Some(caller) = &self.identity
            && !is_in(&caller.roles)
        {
            &caller.identity
        } else {
            return Ok(());
        };
        Err(PageError::new(StatusCode::FORBIDDEN, format!("this needs the role `{role}`, which `{lacking}` lacks")))
    }

    /// Whether the caller has the role only for some objects.
    pub(crate) fn is_limited(&self, role: &str) -> bool {
        self.identity.as_ref().is_some_and(|caller| caller.only.contains_key(role))
    }

    fn channel(&self, role: &str) -> Result<ConsoleChannel, PageError> {
        self.require(role).map(|()| self.node.clone())
    }

    fn admin(&self, role: &str) -> Result<AdminClient<ConsoleChannel>, PageError> {
        Ok(AdminClient::new(self.channel(role)?).max_decoding_message_size(REPLY_BYTES_MAX))
    }

    fn activity(&self, role: &str) -> Result<ActivityClient<ConsoleChannel>, PageError> {
        Ok(ActivityClient::new(self.channel(role)?).max_decoding_message_size(REPLY_BYTES_MAX))
    }

    /// The description of the served definitions; `None` if the node's release lacks `Describe`. Cached, so that the
    /// page and its frame share one call.
    pub(crate) async fn description(&self) -> Result<Option<&v1::Description>, PageError> {
        self.description.get_or_init(|| self.describe()).await.as_ref().map(Option::as_ref).map_err(PageError::clone)
    }

    async fn describe(&self) -> Result<Option<v1::Description>, PageError> {
        let mut client = FeatureGridClient::new(self.channel("read")?).max_decoding_message_size(REPLY_BYTES_MAX);
        match within(CALL_TIMEOUT, client.describe(v1::DescribeRequest {})).await {
            Err(status) if status.code() == Code::Unimplemented => Ok(None),
            reply => Ok(reply?.description),
        }
    }

    pub(crate) async fn status(&self) -> Result<v1::GetStatusResponse, PageError> {
        Ok(within(CALL_TIMEOUT, self.admin("read")?.get_status(v1::GetStatusRequest {})).await?)
    }

    pub(crate) async fn sources(&self) -> Result<Vec<v1::SourceState>, PageError> {
        Ok(within(CALL_TIMEOUT, self.admin("read")?.list_sources(v1::ListSourcesRequest {})).await?.sources)
    }

    /// The cluster members; empty for a single node.
    pub(crate) async fn members(&self) -> Result<Vec<v1::Member>, PageError> {
        Ok(within(CALL_TIMEOUT, self.admin("read")?.get_members(v1::GetMembersRequest {})).await?.members)
    }

    /// The other members, each with its status and traffic if it answers.
    pub(crate) async fn other_statuses(&self) -> Result<ClusterStatuses, PageError> {
        let members = self.members().await?;
        self.backend.channels.lock().retain(|address, _| members.iter().any(|member| member.address == *address));

        let (own, others): (Vec<_>, Vec<_>) = members.into_iter().partition(|member| member.is_self);
        let others = futures_util::future::join_all(others.into_iter().map(|member| self.member_status(member)));
        Ok(ClusterStatuses { own: own.into_iter().next(), others: others.await })
    }

    async fn member_status(&self, member: v1::Member) -> MemberStatus {
        let v1::Member { name, state, address, .. } = member;
        let unanswered = |name| MemberStatus { name, status: None, traffic: None };
        if state == "down" || address.is_empty() {
            return unanswered(name);
        }
        let Ok(channel) = self.backend.channel(&address) else { return unanswered(name) };

        let channel = authorized(channel, self.headers.clone(), None);
        let mut admin = AdminClient::new(channel.clone());
        let mut activity = ActivityClient::new(channel);
        let (status, traffic) = tokio::join!(
            within(MEMBER_TIMEOUT, admin.get_status(v1::GetStatusRequest {})),
            within(MEMBER_TIMEOUT, activity.get_traffic(v1::GetTrafficRequest {})),
        );
        MemberStatus { name, status: status.ok(), traffic: traffic.ok() }
    }

    pub(crate) async fn traffic(&self) -> Result<v1::GetTrafficResponse, PageError> {
        Ok(within(PART_TIMEOUT, self.activity("read")?.get_traffic(v1::GetTrafficRequest {})).await?)
    }

    pub(crate) async fn events(&self, source: &str, limit: u32) -> Result<Vec<v1::RecentRecord>, PageError> {
        let request = timed(v1::ListEventsRequest { source: source.to_owned(), limit }, TAIL_TIMEOUT);
        Ok(within(TAIL_TIMEOUT, self.activity("operate")?.list_events(request)).await?.records)
    }

    /// Lists recent keys of a view. The timeout is short, so that the page's form still appears when the brokers are
    /// down.
    pub(crate) async fn keys(&self, view: &str, limit: u32) -> Result<v1::ListKeysResponse, PageError> {
        let request = timed(v1::ListKeysRequest { view: view.to_owned(), limit }, CALL_TIMEOUT);
        Ok(within(CALL_TIMEOUT, self.activity("operate")?.list_keys(request)).await?)
    }

    pub(crate) async fn usage(&self) -> Result<v1::GetUsageResponse, PageError> {
        Ok(within(CALL_TIMEOUT, self.admin("read")?.get_usage(v1::GetUsageRequest {})).await?)
    }

    /// The status of the key ranges. `busy` also asks for their busiest keys, which needs the role `operate`.
    pub(crate) async fn ranges(&self, busy: bool) -> Result<Vec<v1::Range>, PageError> {
        let mut client = self.admin(if busy { "operate" } else { "read" })?;
        Ok(within(CALL_TIMEOUT, client.get_ranges(v1::GetRangesRequest { busy, sizes: false })).await?.ranges)
    }

    pub(crate) async fn definitions(&self, version: Option<u64>) -> Result<v1::GetDefinitionsResponse, PageError> {
        let request = version.map_or(v1::GetDefinitionsRequest::LATEST, v1::GetDefinitionsRequest::version);
        Ok(within(CALL_TIMEOUT, self.admin("read")?.get_definitions(request)).await?)
    }

    pub(crate) async fn health(&self, view: &str, feature: &str) -> Result<v1::GetFeatureHealthResponse, PageError> {
        let request = v1::GetFeatureHealthRequest { view: view.to_owned(), feature: feature.to_owned() };
        Ok(within(PART_TIMEOUT, self.admin("read")?.get_feature_health(request)).await?)
    }

    pub(crate) async fn tables(&self) -> Result<Vec<v1::TableSummary>, PageError> {
        let mut client = TablesClient::new(self.channel("read")?);
        Ok(within(PART_TIMEOUT, client.list_tables(v1::ListTablesRequest {})).await?.tables)
    }

    /// The status of all erasures; empty if the caller may not see them, or if the node's release has no erasure.
    pub(crate) async fn erasures(&self) -> Result<Vec<v1::ErasureStatus>, PageError> {
        let Ok(mut client) = self.admin("operate") else { return Ok(Vec::new()) };
        if self.is_limited("operate") {
            return Ok(Vec::new());
        }
        if let Some(cached) =
            self.backend.erasures.lock().as_ref().filter(|entry| entry.fetched.elapsed() < ERASURES_AGE_MAX)
        {
            return Ok(cached.all.clone());
        }

        let all = match within(PART_TIMEOUT, client.get_erasures(v1::GetErasuresRequest {})).await {
            Err(status) if matches!(status.code(), Code::Unimplemented | Code::PermissionDenied) => Vec::new(),
            reply => reply?.erasures,
        };
        // Only these replies are expensive for the node, so only they are cached.
        if all.iter().any(|erasure| !erasure.complete || !erasure.absent_nodes.is_empty()) {
            *self.backend.erasures.lock() = Some(CachedErasures { fetched: Instant::now(), all: all.clone() });
        }
        Ok(all)
    }

    pub(crate) async fn sinks(&self) -> Result<v1::ListSinksResponse, PageError> {
        let mut client = SinksClient::new(self.channel("read")?);
        Ok(within(PART_TIMEOUT, client.list_sinks(v1::ListSinksRequest {})).await?)
    }

    pub(crate) async fn explain(&self, request: v1::ExplainRequest) -> Result<v1::ExplainResponse, PageError> {
        Ok(within(SCAN_TIMEOUT, self.admin("operate")?.explain(timed(request, SCAN_TIMEOUT))).await?)
    }

    pub(crate) async fn dead_letters(
        &self,
        request: v1::ListDeadLettersRequest,
    ) -> Result<Streaming<v1::DeadLetter>, PageError> {
        Ok(within(SCAN_TIMEOUT, self.admin("operate")?.list_dead_letters(request)).await?)
    }

    pub(crate) async fn sink_dead_letters(
        &self,
        filter: v1::SinkDeadLetterFilter,
    ) -> Result<Streaming<v1::UndeliveredRecord>, PageError> {
        let mut client = SinksClient::new(self.channel("operate")?).max_decoding_message_size(REPLY_BYTES_MAX);
        Ok(within(SCAN_TIMEOUT, client.list_sink_dead_letters(filter)).await?)
    }
}

pub(crate) struct ClusterStatuses {
    /// The member that the console is connected to; `None` for a single node.
    pub(crate) own: Option<v1::Member>,
    pub(crate) others: Vec<MemberStatus>,
}

pub(crate) struct MemberStatus {
    pub(crate) name: String,
    pub(crate) status: Option<v1::GetStatusResponse>,
    pub(crate) traffic: Option<v1::GetTrafficResponse>,
}

/// Adds the headers to each call, and the browser's address for the audit log.
fn authorized(channel: ConsoleChannel, headers: HeaderMap, peer: Option<TcpConnectInfo>) -> ConsoleChannel {
    ConsoleChannel::new(channel.map_request(move |mut call: http::Request<Body>| {
        call.headers_mut().extend(headers.clone());
        if let Some(peer) = &peer {
            call.extensions_mut().insert(peer.clone());
        }
        call
    }))
}

/// Creates a request that tells the node its deadline.
fn timed<T>(message: T, timeout: Duration) -> tonic::Request<T> {
    let mut request = tonic::Request::new(message);
    request.set_timeout(timeout);
    request
}

async fn within<T>(timeout: Duration, call: impl Future<Output = Result<Response<T>, Status>>) -> Result<T, Status> {
    let silent = |_| Status::deadline_exceeded(format!("the node has not answered within {} s", timeout.as_secs()));
    tokio::time::timeout(timeout, call).await.map_err(silent)?.map(Response::into_inner)
}

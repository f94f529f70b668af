//! The middleware that admits or refuses each call before its handler runs. The steps are: identify the caller, check
//! its role, apply its limits, and write the audit log. `reply` follows an admitted call to its end.

mod reply;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Instant;

use axum::Router;
use axum::body::Body;
use axum::extract::Request;
use axum::middleware::{self, Next};
use axum::response::Response;
use featuregrid_protocol::limits::GRPC_REQUEST_BYTES_MAX;
use http_body_util::BodyExt as _;
use hyper::header::AUTHORIZATION;
use tonic::Code;
use tonic::transport::server::{TcpConnectInfo, TlsConnectInfo};

use crate::audit::AuditLine;
use crate::authenticator::{BadCredential, CallerCredential};
use crate::calls::{CallAudience, ClientApi, RequestInspector, call_name, entry_of};
use crate::control::AccessControl;
use crate::counts::AccessOutcome;
use crate::identity::CallerIdentity;
use crate::limits::CallPermit;
use crate::refusal::CallRefusal;
use crate::roles::AccessRole;

/// The size of a gRPC message prefix: a compression flag and the length of the message.
const GRPC_PREFIX_BYTES: usize = 5;

impl AccessControl {
    /// Guards all routes of a port, and its fallback. `render` turns a refusal into the reply of that port.
    pub fn guard(self: &Arc<Self>, api: ClientApi, routes: Router, render: fn(&CallRefusal) -> Response) -> Router {
        let control = Arc::clone(self);
        routes.layer(middleware::from_fn(move |request: Request, next: Next| {
            let mut call = GuardedCall::new(Arc::clone(&control), api, &request);
            let version = request.version();
            async move {
                match call.admit(request).await {
                    Ok(request) => reply::follow(call, next.run(request)).await,
                    Err(refusal) => refusal.add_headers(version, render(&refusal)),
                }
            }
        }))
    }
}

/// What is known of a call so far.
struct GuardedCall {
    control: Arc<AccessControl>,
    api: ClientApi,
    uri: hyper::Uri,
    address: Option<SocketAddr>,
    credential: CallerCredential,
    /// Who may make the call. `Roles` accepts any grant of a listed role, and `Unlimited` only a grant for all objects.
    audience: CallAudience,
    is_stream: bool,
    identity: Option<Arc<CallerIdentity>>,
    /// What the call acts on, for the audit log.
    object: String,
    /// Set while the call is counted against the caller's limits.
    permit: Option<CallPermit>,
    /// The audit line that was written at the start of the call, until the line with its outcome is written.
    audited: Option<AuditLine>,
}

impl GuardedCall {
    fn new(control: Arc<AccessControl>, api: ClientApi, request: &Request) -> Self {
        let tls = request.extensions().get::<TlsConnectInfo<TcpConnectInfo>>();
        let tcp = tls.map(TlsConnectInfo::get_ref).or_else(|| request.extensions().get());
        // A bad header is refused even beside a good certificate.
        let credential = if control.rules.get().open.contains(&api) {
            CallerCredential::Needless
        } else if let Some(header) = request.headers().get(AUTHORIZATION) {
            CallerCredential::Header(header.clone())
        } else if let Some(chain) = tls.and_then(TlsConnectInfo::peer_certs) {
            CallerCredential::Certificates(chain)
        } else {
            CallerCredential::Missing
        };
        Self {
            control,
            api,
            uri: request.uri().clone(),
            address: tcp.and_then(TcpConnectInfo::remote_addr),
            credential,
            audience: CallAudience::Roles(&[]),
            is_stream: false,
            identity: None,
            object: String::new(),
            permit: None,
            audited: None,
        }
    }

    /// Runs all checks, and returns the request for the handler.
    async fn admit(&mut self, mut request: Request) -> Result<Request, CallRefusal> {
        // Some calls have a function that finds their object, and any further role that they need, in the message.
        let mut inspector = None;
        match entry_of(self.api, self.uri.path()) {
            Some(entry) => {
                self.audience = entry.audience;
                self.is_stream = entry.is_stream;
                inspector = entry.inspect;
            }
            // On an open port, which needs no credential, the router answers unknown paths.
            None if matches!(self.credential, CallerCredential::Needless) => return Ok(request),
            // An unknown call keeps the initial audience, which has no roles, and so is refused below.
            None => {}
        }

        if self.audience != CallAudience::Everybody {
            let identified = self.control.authenticator.identify(&self.control.rules.get(), &self.credential).await;
            request.extensions_mut().insert(self.authorize(identified)?);
            request = self.apply_limits(request)?;
        }
        if let Some(inspector) = inspector {
            request = self.inspect(request, inspector).await?;
        }

        if self.audience.is_audited() {
            self.begin_audit().await?;
        }
        self.count(AccessOutcome::Allowed);
        Ok(request)
    }

    /// Writes the audit line for the start of the call. A call that cannot be audited is refused.
    async fn begin_audit(&mut self) -> Result<(), CallRefusal> {
        let line = self.control.audit.begin(self.line()).await.map_err(|_| {
            self.count(AccessOutcome::Unaudited);
            let why = "the node cannot write its audit log, so it refuses this call; see its log, and access.audit";
            CallRefusal::new(Code::Unavailable, why)
        })?;
        self.audited = Some(line);
        Ok(())
    }

    /// Refuses a caller with a bad credential or without a required role, and otherwise returns the identity.
    fn authorize(
        &mut self,
        identified: Result<Arc<CallerIdentity>, BadCredential>,
    ) -> Result<Arc<CallerIdentity>, CallRefusal> {
        let identity = identified.map_err(|bad| {
            // Undecided means that this node lacks the issuer's keys to verify the credential.
            let (outcome, refusal) = match bad.is_undecided {
                true => (AccessOutcome::Undecided, CallRefusal::undecided()),
                false => (AccessOutcome::Unauthenticated, CallRefusal::unauthenticated()),
            };
            self.record_refusal(outcome, Some(bad.reason));
            refusal
        })?;
        self.identity = Some(Arc::clone(&identity));
        self.check_role()?;
        Ok(identity)
    }

    fn check_role(&self) -> Result<(), CallRefusal> {
        let (CallAudience::Roles(roles) | CallAudience::Unlimited(roles)) = self.audience else { return Ok(()) };
        if self.held_role().is_some() {
            return Ok(());
        }

        self.record_refusal(AccessOutcome::Denied, None);
        let mut refusal = CallRefusal::denied(&self.line().identity, call_name(self.api, self.uri.path()), roles);
        // The caller may have the role, but restricted to some objects.
        if self.identity.as_ref().is_some_and(|identity| roles.iter().any(|role| identity.roles.contains(*role))) {
            refusal.message += " in a grant without `only`";
        }
        Err(refusal)
    }

    /// The first role of the audience that the caller has.
    fn held_role(&self) -> Option<AccessRole> {
        let identity = self.identity.as_ref()?;
        self.audience.roles().iter().copied().find(|role| match self.audience {
            CallAudience::Unlimited(_) => identity.has_unlimited(*role),
            _ => identity.roles.contains(*role),
        })
    }

    /// Applies the caller's rate limits, and meters the request body. Calls that need no role are exempt, because
    /// clients make them every second for routing.
    fn apply_limits(&mut self, request: Request) -> Result<Request, CallRefusal> {
        // `inspect` calls this function a second time, which must not take a second permit.
        if self.permit.is_some() || self.audience.roles().is_empty() {
            return Ok(request);
        }
        let Some(CallerIdentity { name, limits: Some((grant, limits)), .. }) = self.identity.as_deref() else {
            return Ok(request);
        };

        let permit = self.control.usage.admit(name, *limits, Instant::now()).map_err(|limit| {
            *self.control.counts.limited.lock().entry(grant.clone()).or_default() += 1;
            self.record_refusal(AccessOutcome::Limited, None);
            CallRefusal::limited(name, &limit)
        })?;

        let meter = permit.0.clone();
        self.permit = Some(permit);
        Ok(request.map(|body| {
            Body::new(body.inspect_frame(move |frame| {
                meter.charge(frame.data_ref().map_or(0, |data| data.len()), Instant::now())
            }))
        }))
    }

    /// Reads the message of an RPC, which may need a further role.
    async fn inspect(&mut self, request: Request, inspector: RequestInspector) -> Result<Request, CallRefusal> {
        let (head, body) = request.into_parts();
        let bytes = axum::body::to_bytes(body, GRPC_PREFIX_BYTES + GRPC_REQUEST_BYTES_MAX).await.map_err(|error| {
            let why = format!("cannot read the request: {error}; the limit is {GRPC_REQUEST_BYTES_MAX} bytes");
            CallRefusal::new(Code::OutOfRange, why)
        })?;

        // Require exactly one message, so that the handler decodes the same bytes that were inspected.
        let details = match bytes.split_first_chunk::<GRPC_PREFIX_BYTES>() {
            Some(([0, length @ ..], message)) if u32::from_be_bytes(*length) as usize == message.len() => {
                inspector(message).map_err(|error| error.to_string())
            }
            _ => Err("the request is not a single uncompressed message".to_owned()),
        };
        let details = details.map_err(|why| CallRefusal::new(Code::InvalidArgument, why))?;
        self.object = format!("{:.400}", details.object);
        let request = Request::from_parts(head, Body::from(bytes));

        let Some(further_audience) = details.audience else { return Ok(request) };
        let original_audience = std::mem::replace(&mut self.audience, further_audience);
        self.check_role()?;
        // `self.audience` also decides whether the call is audited, and under which role the metrics count it. Restore
        // the original unless the further audience requires an audit. For example, a push that also reads features is
        // still counted as a push.
        if !further_audience.is_audited() {
            self.audience = original_audience;
        }
        // A call that needed no role until now was exempt from the limits in `admit`.
        self.apply_limits(request)
    }

    fn count(&self, outcome: AccessOutcome) {
        self.control.counts.add(self.api, self.held_role().or(self.audience.roles().first().copied()), outcome);
    }

    fn record_refusal(&self, outcome: AccessOutcome, reason: Option<String>) {
        self.count(outcome);
        self.control.audit.refusal(AuditLine { outcome: outcome.name().to_owned(), reason, ..self.line() });
    }

    fn line(&self) -> AuditLine {
        AuditLine {
            identity: self.identity.as_ref().map_or_else(String::new, |identity| identity.name.to_string()),
            address: self.address,
            call: format!("{:.100}", call_name(self.api, self.uri.path())),
            object: self.object.clone(),
            ..AuditLine::default()
        }
    }
}

//! How each port for clients is protected: by TLS, and by access control.

use std::path::Path;
use std::sync::Arc;

use axum::Router;
use axum::response::Response;
use featuregrid_access::{AccessControl, AccessRole, AccessSettings, CallRefusal, CallerIdentity, ClientApi};
use featuregrid_protocol::client::ClientCredential;
use featuregrid_protocol::diagnostics::quotation::QuotationPolicy;
use tonic::transport::Server;

use crate::listening::{BoundPort, ReadHandler, ReadPort, RunningServer};
use crate::node::Node;
use crate::tls::{ClientCertificates, NodeDialer, TlsContext};

/// The default is no protection.
#[derive(Clone, Default)]
pub struct PortSecurity {
    tls: Option<Arc<TlsContext>>,
    /// Whether the gRPC port requires client certificates. Feast's clients and probes present none.
    certificates: ClientCertificates,
    pub(super) access: Option<Arc<AccessControl>>,
}

impl PortSecurity {
    /// # Errors
    /// As [`AccessControl::start`].
    pub fn start(
        tls: Option<Arc<TlsContext>>,
        certificates: ClientCertificates,
        access: Option<&AccessSettings>,
        data: &Path,
    ) -> anyhow::Result<Self> {
        let access = access.map(|settings| AccessControl::start(settings, data)).transpose()?;
        Ok(Self { tls, certificates, access })
    }

    /// A dialer that connects to other nodes with this node's certificate.
    #[must_use]
    pub fn dialer(&self) -> NodeDialer {
        NodeDialer::new(self.tls.clone()).with_credential(ClientCredential::default())
    }

    /// The TLS context of a port, if it uses TLS. Without access control, only the gRPC port does.
    pub(super) fn tls(&self, api: ClientApi) -> Option<&Arc<TlsContext>> {
        let tls = self.tls.as_ref()?;
        let uses_tls = match &self.access {
            Some(access) => access.speaks_tls(api),
            None => api == ClientApi::Grpc,
        };
        uses_tls.then_some(tls)
    }

    /// Whether a port that does not require client certificates accepts calls without a credential.
    pub(super) fn is_open(&self, api: ClientApi) -> bool {
        self.access.as_ref().is_none_or(|access| access.is_open(api))
    }

    /// Adds access control to `routes`, if it is configured. `render` turns a refusal into a reply for that port.
    pub(super) fn guard(&self, api: ClientApi, routes: Router, render: fn(&CallRefusal) -> Response) -> Router {
        match &self.access {
            Some(access) => access.guard(api, routes, render),
            None => routes,
        }
    }

    /// The console has no guard of its own: each page passes its credential on to the gRPC API.
    pub(super) fn serve_console(&self, port: BoundPort, routes: Router) -> RunningServer {
        // The console uses TLS whenever the Feast port does, except on a loopback address.
        let tls = self.tls(ClientApi::Feast).filter(|_| !port.address.ip().is_loopback());
        let router = Server::builder().accept_http1(true).add_routes(routes.into());
        port.serve_with("the console", router, tls, ClientCertificates::Optional)
    }

    /// `routes` must have passed [`Self::guard`].
    pub(super) fn serve_metrics(&self, port: BoundPort, routes: Router) -> RunningServer {
        let router = Server::builder().accept_http1(true).add_routes(routes.into());
        port.serve_with("the metrics server", router, self.tls(ClientApi::Metrics), ClientCertificates::Optional)
    }

    /// `routes` must have passed [`Self::guard`], with `read` at `read_path`.
    pub(super) fn serve_reads(
        &self,
        api: ClientApi,
        port: BoundPort,
        routes: Router,
        read_path: &'static str,
        read: ReadHandler,
        node: &Node,
    ) -> RunningServer {
        let is_grpc = api == ClientApi::Grpc;
        let calls = ReadPort {
            is_grpc,
            // `with_state` finalizes the routes, which each call would otherwise build again.
            routes: routes.with_state(()),
            read_path,
            // Reads may bypass `routes` only if these have no access control.
            shortcut: self.access.is_none().then_some(read),
            admission: Arc::clone(node.router.admission()),
        };
        port.serve_reads(calls, self.tls(api), if is_grpc { self.certificates } else { ClientCertificates::Optional })
    }

    /// Whether the node still waits for the signing keys of a token issuer. See [`AccessControl::awaits_keys`].
    #[must_use]
    pub fn awaits_keys(&self) -> bool {
        self.access.as_ref().is_some_and(|access| access.awaits_keys())
    }

    /// Waits until the audit log has all lines.
    pub async fn flush(&self) {
        if let Some(access) = &self.access {
            access.flush().await;
        }
    }
}

/// Whether the reply to this call may quote input that others have sent.
pub(super) fn quotation_policy<T>(request: &tonic::Request<T>) -> QuotationPolicy {
    let may_see = CallerIdentity::of(request.extensions()).has_unlimited(AccessRole::Operate);
    match may_see && !request.metadata().contains_key(QuotationPolicy::HIDE_HEADER) {
        true => QuotationPolicy::Show,
        false => QuotationPolicy::Hide,
    }
}

//! The API token or JWT of a client. It is sent only over TLS or to loopback.

use std::net::IpAddr;
use std::sync::Arc;

use tonic::codegen::http::Uri;
use tonic::metadata::AsciiMetadataValue;
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Channel;
use tonic::{Request, Status};

const HEADER: &str = "authorization";

/// Why a node gets no token.
pub const TOKEN_WITHHELD: &str = "the token was not sent, because tokens are only sent over TLS or to loopback";

/// A channel that adds the token to each call that has none.
pub type AuthorizedChannel = InterceptedService<Channel, ClientCredential>;

/// The source of a client's token. The default sends no token.
#[derive(Clone, Default)]
pub struct ClientCredential {
    token: Option<Arc<dyn Fn() -> String + Send + Sync>>,
    is_over_tls: bool,
    /// Set for a channel on which others could read the header.
    is_exposed: bool,
}

impl ClientCredential {
    /// `token` is called for each request, so it may return a renewed JWT.
    pub fn new(token: impl Fn() -> String + Send + Sync + 'static) -> Self {
        Self { token: Some(Arc::new(token)), ..Self::default() }
    }

    /// The token in `FEATUREGRID_ACCESS__TOKEN` or `FEATUREGRID_TOKEN`, if there is one.
    #[must_use]
    pub fn from_environment() -> Self {
        #[expect(clippy::disallowed_methods, reason = "the client does I/O: it reads its credential")]
        let variable = |name| std::env::var(name).ok().filter(|token| !token.is_empty());
        let token = variable("FEATUREGRID_ACCESS__TOKEN").or_else(|| variable("FEATUREGRID_TOKEN"));
        token.map_or_else(Self::default, |token| Self::new(move || token.clone()))
    }

    /// Declares that all channels use TLS, which cannot be detected from a `Channel`.
    #[must_use]
    pub fn over_tls(self) -> Self {
        Self { is_over_tls: true, ..self }
    }

    /// Whether there is a token that must not go to this node.
    #[must_use]
    pub fn is_withheld_from(&self, node: &Uri) -> bool {
        self.token.is_some() && !self.is_over_tls && !is_loopback(node)
    }

    /// Wraps `channel`, which must lead to `node`, so that its calls carry the token if that is safe.
    #[must_use]
    pub fn authorize(&self, channel: Channel, node: &Uri) -> AuthorizedChannel {
        InterceptedService::new(channel, Self { is_exposed: !self.is_over_tls && !is_loopback(node), ..self.clone() })
    }
}

impl Interceptor for ClientCredential {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        if self.is_exposed {
            request.metadata_mut().remove(HEADER);
            return Ok(request);
        }
        if request.metadata().contains_key(HEADER) {
            return Ok(request);
        }
        let Some(token) = &self.token else { return Ok(request) };

        let header = AsciiMetadataValue::try_from(format!("Bearer {}", token().trim()));
        let mut header = header.map_err(|_| Status::unauthenticated("the token contains a control character"))?;
        header.set_sensitive(true);
        request.metadata_mut().insert(HEADER, header);
        Ok(request)
    }
}

/// Whether the host is literally `localhost` or a loopback address. Any other name could resolve to any address.
#[must_use]
pub fn is_loopback(url: &Uri) -> bool {
    let host = url.host().unwrap_or_default().trim_matches(['[', ']']);
    host.eq_ignore_ascii_case("localhost") || host.parse().is_ok_and(|address: IpAddr| address.is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_goes_only_over_tls_or_to_loopback() {
        let credential = ClientCredential::new(String::new);
        let is_withheld = |host: &str| credential.is_withheld_from(&format!("http://{host}:7450").parse().unwrap());
        assert!(!["127.0.0.1", "127.8.0.1", "[::1]", "localhost"].into_iter().any(is_withheld));
        assert!(["10.0.0.1", "localhost.example", "127.0.0.1.example", "0.0.0.0"].into_iter().all(is_withheld));
        assert!(!credential.over_tls().is_withheld_from(&Uri::from_static("http://10.0.0.1:7450")));
    }
}

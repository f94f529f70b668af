//! Explains TLS failures and wrong ports to users. In the messages, "it" is the remote side.

use std::error::Error;
use std::io;
use std::time::{Duration, Instant};

use tokio_rustls::rustls::{CertificateError, Error as RustlsError};
use tonic::transport::Channel;
use tonic::{Code, Status};
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_client::HealthClient;

/// The maximum number of health checks in a probe. If the server's TLS alert arrives before the request is queued, the
/// client sees only a closed connection, and must try again to learn the cause.
const PROBE_ATTEMPTS: usize = 20;
/// The pause between attempts; without it, all may fail alike on a busy machine. There is no backoff, because a user is
/// waiting.
const PROBE_PAUSE: Duration = Duration::from_millis(5);
/// No further attempt begins after this time.
const PROBE_TIME: Duration = Duration::from_secs(5);

const REQUIRES_TLS: &str = "it requires TLS; set tls.ca (FEATUREGRID_TLS__CA) to its certificate authority";

/// Substrings of errors caused by the remote side's alerts, with their explanations. The HTTP/2 library
/// passes on only the text of an error below it.
const REMOTE_ALERTS: &[(&str, &str)] = &[
    ("alert: CertificateRequired", "it requires a client certificate; set tls.certificate and tls.key"),
    ("alert: UnknownCA", "it does not trust the authority of our certificate"),
    ("alert: CertificateExpired", "our certificate has expired"),
];
/// The error of a client without TLS that receives a TLS alert, and misreads it as a huge HTTP/2 frame.
const INVALID_FRAME: &str = "frame with invalid size";

/// Why a health check failed.
#[derive(Debug)]
pub enum ProbeFailure {
    /// TLS has failed, with this explanation.
    Tls(String),
    /// The reply is a TLS alert or HTTP/1, which cannot be told apart. The message assumes a TLS alert.
    NotHttp2(String),
    /// The server answers, but lacks the gRPC health service.
    NoHealthService,
}

impl ProbeFailure {
    fn of_tls(self) -> Option<String> {
        match self {
            Self::Tls(why) | Self::NotHttp2(why) => Some(why),
            Self::NoHealthService => None,
        }
    }
}

/// Probes a node and returns an explanation if TLS prevents the call.
pub async fn probe_tls_failure(node: &Channel) -> Option<String> {
    probe_endpoint(node).await?.of_tls()
}

/// Sends a health check. Returns `None` if it succeeds, or if its failure may be temporary.
pub async fn probe_endpoint(node: &Channel) -> Option<ProbeFailure> {
    let mut node = HealthClient::new(node.clone());
    let begin = Instant::now();
    for _ in 0..PROBE_ATTEMPTS {
        let Err(status) = node.check(HealthCheckRequest::default()).await else { return None };
        if let Some(failure) = diagnose(&status) {
            return Some(failure);
        }
        if is_unknown_service(&status) {
            return Some(ProbeFailure::NoHealthService);
        }
        if begin.elapsed() >= PROBE_TIME {
            break;
        }
        tokio::time::sleep(PROBE_PAUSE).await;
    }
    None
}

/// Whether a call reached a server without its service. A plain HTTP server sends an error page, which the client
/// misreads as a gRPC message with an invalid compression flag.
#[must_use]
pub fn is_unknown_service(status: &Status) -> bool {
    status.code() == Code::Unimplemented || status.message().contains("invalid compression flag")
}

/// An explanation of an error, if TLS caused it.
#[must_use]
pub fn explain_tls_error(error: &(dyn Error + 'static)) -> Option<String> {
    diagnose(error)?.of_tls()
}

/// Searches the error and its chain of sources for a known TLS failure.
fn diagnose(error: &(dyn Error + 'static)) -> Option<ProbeFailure> {
    let mut next = Some(error);
    while let Some(error) = next {
        let text = error.to_string();
        if let Some((_, meaning)) = REMOTE_ALERTS.iter().find(|(pattern, _)| text.contains(pattern)) {
            return Some(ProbeFailure::Tls((*meaning).to_owned()));
        } else if text.contains(INVALID_FRAME) {
            return Some(ProbeFailure::NotHttp2(REQUIRES_TLS.to_owned()));
        }

        // `io::Error::source` skips the wrapped error, so look inside explicitly.
        let wrapped = error.downcast_ref::<io::Error>().and_then(io::Error::get_ref);
        let wrapped_tls_error = wrapped.and_then(|inner| inner.downcast_ref::<RustlsError>());
        if let Some(refused) = error.downcast_ref::<RustlsError>().or(wrapped_tls_error) {
            return Some(ProbeFailure::Tls(explanation(refused)));
        }
        next = error.source();
    }
    None
}

fn explanation(refused: &RustlsError) -> String {
    let explanation = match refused {
        RustlsError::NoCertificatesPresented => "it presents no certificate",
        RustlsError::InvalidMessage(_) => "it does not use TLS",
        RustlsError::InvalidCertificate(CertificateError::UnknownIssuer | CertificateError::BadSignature) => {
            "its certificate is not signed by an authority in tls.ca"
        }
        RustlsError::InvalidCertificate(CertificateError::Expired | CertificateError::ExpiredContext { .. }) => {
            "its certificate has expired"
        }
        RustlsError::InvalidCertificate(
            CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. },
        ) => "its certificate is not valid yet; check the clocks",
        RustlsError::InvalidCertificate(
            CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. },
        ) => "its certificate does not contain the DNS name of the nodes (tls.name)",
        other => return other.to_string(),
    };
    explanation.to_owned()
}

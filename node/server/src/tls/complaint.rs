//! What keeps two sides from understanding each other, as people are told. "It" is the other side.

use std::error::Error;
use std::io;

use tokio_rustls::rustls::{CertificateError as Wrong, Error as Refused};
use tonic::transport::Channel;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_client::HealthClient;

/// A plain client may hear that its connection ended before it hears why.
const ASKS: usize = 5;

/// What the other side says of us, by a part of the text that is left of it, and what it means.
const SAID: &[(&str, &str)] = &[
    ("alert: CertificateRequired", "it requires a client certificate; set tls.certificate and tls.key"),
    ("alert: UnknownCA", "it does not trust the authority of our certificate"),
    ("alert: CertificateExpired", "our certificate has expired"),
    // A TLS alert, taken for a frame of a million bytes.
    ("frame with invalid size", "it requires TLS; set tls.ca (FEATUREGRID_TLS__CA) to its certificate authority"),
];

/// What keeps a node from answering us, if certificates or their lack do.
pub async fn refusal(node: &Channel) -> Option<String> {
    let mut node = HealthClient::new(node.clone());
    for _ in 0..ASKS {
        let why = complaint(&node.check(HealthCheckRequest::default()).await.err()?);
        if why.is_some() {
            return why;
        }
    }
    None
}

/// The reason in a sentence, if certificates or their lack are the reason of an error.
#[must_use]
pub fn complaint(error: &(dyn Error + 'static)) -> Option<String> {
    let mut next = Some(error);
    while let Some(error) = next {
        let text = error.to_string();
        if let Some((_, meaning)) = SAID.iter().find(|(said, _)| text.contains(said)) {
            return Some((*meaning).to_owned());
        }
        let inner = error.downcast_ref::<io::Error>().and_then(io::Error::get_ref);
        let inner = inner.and_then(|inner| inner.downcast_ref::<Refused>());
        if let Some(refused) = error.downcast_ref::<Refused>().or(inner) {
            return Some(told(refused));
        }
        next = error.source();
    }
    None
}

fn told(refused: &Refused) -> String {
    let told = match refused {
        Refused::NoCertificatesPresented => "it presents no certificate",
        Refused::InvalidMessage(_) => "it does not use TLS",
        Refused::InvalidCertificate(Wrong::UnknownIssuer | Wrong::BadSignature) => {
            "its certificate is not signed by an authority in tls.ca"
        }
        Refused::InvalidCertificate(Wrong::Expired | Wrong::ExpiredContext { .. }) => "its certificate has expired",
        Refused::InvalidCertificate(Wrong::NotValidYet | Wrong::NotValidYetContext { .. }) => {
            "its certificate is not valid yet; check the clocks"
        }
        Refused::InvalidCertificate(Wrong::NotValidForName | Wrong::NotValidForNameContext { .. }) => {
            "its certificate does not contain the DNS name of the nodes (tls.name)"
        }
        other => return other.to_string(),
    };
    told.to_owned()
}

//! Reads certificate and key files and builds the rustls configurations from them.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use thiserror::Error;
use tokio_rustls::rustls::crypto::ring::default_provider;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::server::WebPkiClientVerifier;
use tokio_rustls::rustls::{self, ClientConfig, RootCertStore, ServerConfig, version};

/// TLS 1.3 only; all gRPC clients support it.
const VERSIONS: &[&rustls::SupportedProtocolVersion] = &[&version::TLS13];
const INSIDE: &[u8] = b"h2";

/// Paths of the PEM files, and the name of the nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsSettings {
    /// Certificates of the trusted authorities.
    pub ca: PathBuf,
    /// The certificate to present. Optional for clients, required for nodes.
    pub own: Option<Own>,
    /// The DNS name in every node's certificate.
    pub name: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Own {
    /// The certificate, followed by its intermediates.
    pub certificate: PathBuf,
    /// Its key.
    pub key: PathBuf,
}

/// Why files cannot be used.
#[derive(Debug, Error)]
pub enum TlsError {
    #[error("{}: {error}", path.display())]
    Read { path: PathBuf, error: io::Error },
    /// The file does not contain the expected PEM item.
    #[error("{} contains no {what}; it must be a PEM file, with `-----BEGIN`", path.display())]
    Lacks { path: PathBuf, what: &'static str },
    /// Usually only one of the two files was replaced.
    #[error("the key in {} does not belong to the certificate in {}", .0.key.display(), .0.certificate.display())]
    Apart(Own),
    /// The library refuses them.
    #[error("certificates: {0}")]
    Refused(#[from] rustls::Error),
    /// A node has no certificate.
    #[error("a node needs a certificate; set tls.certificate and tls.key (--tls-certificate, --tls-key)")]
    Nothing,
    /// See [`TlsSettings::name`].
    #[error("`{0}` is not a valid host name")]
    Name(String),
}

#[derive(PartialEq, Eq)]
pub(super) struct Files {
    ca: Vec<u8>,
    own: Option<(Vec<u8>, Vec<u8>)>,
}

/// Configurations for outgoing and incoming connections.
#[derive(Clone)]
pub(super) struct Sides {
    pub(super) client: Arc<ClientConfig>,
    /// `None` without a certificate.
    pub(super) server: Option<Arc<ServerConfig>>,
}

impl Files {
    pub(super) fn read(settings: &TlsSettings) -> Result<Self, TlsError> {
        let read = |path: &PathBuf| std::fs::read(path).map_err(|error| TlsError::Read { path: path.clone(), error });
        let own = settings.own.as_ref().map(|own| Ok::<_, TlsError>((read(&own.certificate)?, read(&own.key)?)));
        Ok(Self { ca: read(&settings.ca)?, own: own.transpose()? })
    }

    pub(super) fn sides(&self, settings: &TlsSettings) -> Result<Sides, TlsError> {
        let provider = Arc::new(default_provider());
        let mut believed = RootCertStore::empty();
        certificates(&self.ca, &settings.ca)?.into_iter().try_for_each(|ca| believed.add(ca))?;
        let believed = Arc::new(believed);
        let client = ClientConfig::builder_with_provider(Arc::clone(&provider)).with_protocol_versions(VERSIONS)?;
        let client = client.with_root_certificates(Arc::clone(&believed));
        let (mut client, server) = match (&self.own, &settings.own) {
            (Some((certificate, key)), Some(own)) => {
                let chain = certificates(certificate, &own.certificate)?;
                let lacks = |_| TlsError::Lacks { path: own.key.clone(), what: "private key" };
                let key = PrivateKeyDer::from_pem_slice(key).map_err(lacks)?;
                let refused = |error| match error {
                    rustls::Error::InconsistentKeys(_) => TlsError::Apart(own.clone()),
                    error => TlsError::Refused(error),
                };
                let verifier = WebPkiClientVerifier::builder_with_provider(believed, Arc::clone(&provider)).build();
                let verifier = verifier.map_err(|error| rustls::Error::General(error.to_string()))?;
                let server = ServerConfig::builder_with_provider(provider).with_protocol_versions(VERSIONS)?;
                let server = server.with_client_cert_verifier(verifier);
                let mut server = server.with_single_cert(chain.clone(), key.clone_key()).map_err(refused)?;
                server.alpn_protocols = vec![INSIDE.to_vec()];
                (client.with_client_auth_cert(chain, key).map_err(refused)?, Some(Arc::new(server)))
            }
            _ => (client.with_no_client_auth(), None),
        };
        client.alpn_protocols = vec![INSIDE.to_vec()];
        Ok(Sides { client: Arc::new(client), server })
    }
}

fn certificates(pem: &[u8], path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
    let lacks = || TlsError::Lacks { path: path.to_owned(), what: "certificate" };
    found.ok().filter(|found| !found.is_empty()).ok_or_else(lacks)
}

//! Reads certificate and key files and builds the rustls configurations from them.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use featuregrid_base::http_client::tls_provider;
use featuregrid_base::secrets::is_printable_path;
use thiserror::Error;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::server::{ClientCertVerifierBuilder, WebPkiClientVerifier};
use tokio_rustls::rustls::{self, ClientConfig, RootCertStore, ServerConfig, version};

/// TLS 1.3 only; all gRPC clients support it.
const VERSIONS: &[&rustls::SupportedProtocolVersion] = &[&version::TLS13];
const ALPN_H2: &[u8] = b"h2";
const ALPN_HTTP1: &[u8] = b"http/1.1";

/// Whether a port accepts clients without a certificate. A certificate that is presented must always be valid.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ClientCertificates {
    #[default]
    Required,
    Optional,
}

/// Paths of the PEM files, and the name of the nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsSettings {
    /// Certificates of the trusted authorities.
    pub ca: PathBuf,
    /// The certificate to present. Optional for clients, required for nodes.
    pub identity: Option<TlsIdentity>,
    /// The DNS name in every node's certificate.
    pub name: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsIdentity {
    /// The certificate, followed by its intermediates.
    pub certificate: PathBuf,
    /// The private key of the certificate.
    pub key: PathBuf,
}

/// Why the TLS settings or files cannot be used.
#[derive(Debug, Error)]
pub enum TlsError {
    #[error("{}: {error}", path.display())]
    Read { path: PathBuf, error: io::Error },
    /// The setting is not quoted, because it may be a key instead of its path.
    #[error("a setting names no file; write the path of each file, not its content")]
    NotAPath,
    /// The file does not contain the expected PEM item.
    #[error("{} contains no {what}; it must be a PEM file, with `-----BEGIN`", path.display())]
    MissingPemItem { path: PathBuf, what: &'static str },
    /// Usually only one of the two files was replaced.
    #[error("the key in {} does not belong to the certificate in {}", .0.key.display(), .0.certificate.display())]
    KeyMismatch(TlsIdentity),
    /// rustls rejects the certificates.
    #[error("certificates: {0}")]
    Refused(#[from] rustls::Error),
    /// A node has no certificate.
    #[error("a node needs a certificate; set tls.certificate and tls.key (--tls-certificate, --tls-key)")]
    NoCertificate,
    /// See [`TlsSettings::name`].
    #[error("`{0}` is not a valid host name")]
    Name(String),
}

/// The contents of the PEM files.
#[derive(PartialEq, Eq)]
pub(super) struct PemFiles {
    ca: Vec<u8>,
    /// The certificate chain and the private key.
    identity: Option<(Vec<u8>, Vec<u8>)>,
}

/// Configurations for outgoing and incoming connections.
#[derive(Clone)]
pub(super) struct TlsConfigs {
    pub(super) client: Arc<ClientConfig>,
    /// The server configurations, indexed by [`ClientCertificates`]. `None` if no certificate is configured.
    pub(super) server: Option<[Arc<ServerConfig>; 2]>,
}

impl PemFiles {
    pub(super) fn read(settings: &TlsSettings) -> Result<Self, TlsError> {
        let read = |path: &PathBuf| {
            if !is_printable_path(path) {
                return Err(TlsError::NotAPath);
            }
            std::fs::read(path).map_err(|error| TlsError::Read { path: path.clone(), error })
        };
        let read_identity = |paths: &TlsIdentity| Ok::<_, TlsError>((read(&paths.certificate)?, read(&paths.key)?));
        let identity = settings.identity.as_ref().map(read_identity);
        Ok(Self { ca: read(&settings.ca)?, identity: identity.transpose()? })
    }

    pub(super) fn configs(&self, settings: &TlsSettings) -> Result<TlsConfigs, TlsError> {
        let provider = tls_provider();
        let mut trusted = RootCertStore::empty();
        for authority in certificates(&self.ca, &settings.ca)? {
            trusted.add(authority)?;
        }
        let trusted = Arc::new(trusted);

        let client_builder = ClientConfig::builder_with_provider(Arc::clone(&provider))
            .with_protocol_versions(VERSIONS)?
            .with_root_certificates(Arc::clone(&trusted));
        let (Some((certificate_pem, key_pem)), Some(paths)) = (&self.identity, &settings.identity) else {
            return Ok(TlsConfigs { client: with_http2(client_builder.with_no_client_auth()), server: None });
        };

        let chain = certificates(certificate_pem, &paths.certificate)?;
        let missing = |_| TlsError::MissingPemItem { path: paths.key.clone(), what: "private key" };
        let key = PrivateKeyDer::from_pem_slice(key_pem).map_err(missing)?;
        let refused = |error| match error {
            rustls::Error::InconsistentKeys(_) => TlsError::KeyMismatch(paths.clone()),
            error => TlsError::Refused(error),
        };

        let server_config = |verifier_builder: ClientCertVerifierBuilder| {
            let verifier = verifier_builder.build().map_err(|error| rustls::Error::General(error.to_string()))?;
            let mut config = ServerConfig::builder_with_provider(Arc::clone(&provider))
                .with_protocol_versions(VERSIONS)?
                .with_client_cert_verifier(verifier)
                .with_single_cert(chain.clone(), key.clone_key())
                .map_err(refused)?;
            config.alpn_protocols = vec![ALPN_H2.to_vec(), ALPN_HTTP1.to_vec()];
            Ok::<_, TlsError>(Arc::new(config))
        };
        let verifier_builder = WebPkiClientVerifier::builder_with_provider(trusted, Arc::clone(&provider));
        let required = server_config(verifier_builder.clone())?;
        let optional = server_config(verifier_builder.allow_unauthenticated())?;

        let client = client_builder.with_client_auth_cert(chain, key).map_err(refused)?;
        Ok(TlsConfigs { client: with_http2(client), server: Some([required, optional]) })
    }
}

fn with_http2(mut client: ClientConfig) -> Arc<ClientConfig> {
    client.alpn_protocols = vec![ALPN_H2.to_vec()];
    Arc::new(client)
}

fn certificates(pem: &[u8], path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
    let missing = || TlsError::MissingPemItem { path: path.to_owned(), what: "certificate" };
    found.ok().filter(|found| !found.is_empty()).ok_or_else(missing)
}

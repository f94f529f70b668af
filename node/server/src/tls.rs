//! Mutual TLS between nodes and with clients.
//!
//! Both sides present a certificate from an authority that the other trusts; clients may have another credential
//! instead. The certificate files may change at any time, and changes apply to new connections. Node addresses change,
//! so all node certificates carry one cluster-wide name.
//!
//! `files` loads certificates, `dial` and `incoming` establish connections, and `diagnosis` explains failures.

mod diagnosis;
mod dial;
mod files;
mod incoming;

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio_rustls::rustls::pki_types::ServerName;

pub use self::diagnosis::{ProbeFailure, explain_tls_error, is_unknown_service, probe_endpoint, probe_tls_failure};
pub use self::dial::NodeDialer;
pub use self::files::{ClientCertificates, TlsError, TlsIdentity, TlsSettings};
use self::files::{PemFiles, TlsConfigs};

/// Minimum interval between checks for changed files, which happen on new connections.
pub const RELOAD_INTERVAL: Duration = Duration::from_secs(1);

pub struct TlsContext {
    settings: TlsSettings,
    name: ServerName<'static>,
    loaded: Mutex<LoadedCertificates>,
}

/// The last successfully loaded files.
struct LoadedCertificates {
    checked_at: Instant,
    files: PemFiles,
    configs: TlsConfigs,
}

impl TlsContext {
    /// Loads the certificate files.
    pub fn load(settings: TlsSettings) -> Result<Arc<Self>, TlsError> {
        let name = ServerName::try_from(settings.name.clone()).map_err(|_| TlsError::Name(settings.name.clone()))?;
        let files = PemFiles::read(&settings)?;
        let loaded = LoadedCertificates { checked_at: Instant::now(), configs: files.configs(&settings)?, files };
        Ok(Arc::new(Self { settings, name, loaded: Mutex::new(loaded) }))
    }

    /// Like [`Self::load`], but requires a certificate, which a node must present.
    pub fn of_node(settings: TlsSettings) -> Result<Arc<Self>, TlsError> {
        if settings.identity.is_none() { Err(TlsError::NoCertificate) } else { Self::load(settings) }
    }

    /// The configuration for a new connection, reloaded if the files have changed.
    fn configs(&self) -> TlsConfigs {
        let mut loaded = self.loaded.lock();
        if loaded.checked_at.elapsed() >= RELOAD_INTERVAL {
            loaded.checked_at = Instant::now();
            match self.load_if_changed(&loaded.files) {
                Ok(None) => {}
                Ok(Some((files, configs))) => {
                    tracing::info!("certificates were reloaded; new connections use them");
                    loaded.files = files;
                    loaded.configs = configs;
                }
                Err(error) => {
                    tracing::warn!(%error, "cannot load the changed certificates; the previous ones stay in use")
                }
            }
        }
        loaded.configs.clone()
    }

    fn load_if_changed(&self, loaded: &PemFiles) -> Result<Option<(PemFiles, TlsConfigs)>, TlsError> {
        let files = PemFiles::read(&self.settings)?;
        if files == *loaded {
            return Ok(None);
        }
        let configs = files.configs(&self.settings)?;
        Ok(Some((files, configs)))
    }
}

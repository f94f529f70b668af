//! Mutual TLS between nodes and with clients.
//!
//! Both sides present a certificate from an authority that the other trusts. The files may change at any time and apply
//! to new connections. Node addresses change, so all node certificates carry one cluster-wide name.
//!
//! `files` loads certificates, `dial` and `incoming` establish connections, `complaint` explains failures, and
//! `authority` issues test certificates.

mod complaint;
mod dial;
mod files;
mod incoming;

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio_rustls::rustls::pki_types::ServerName;

pub use self::complaint::{complaint, refusal};
pub use self::dial::Dial;
use self::files::{Files, Sides};
pub use self::files::{Own, TlsError, TlsSettings};

/// Minimum interval between checks for changed files, which happen on new connections.
pub const LOOK_EVERY: Duration = Duration::from_secs(1);

pub struct Tls {
    settings: TlsSettings,
    name: ServerName<'static>,
    known: Mutex<Known>,
}

/// The last successfully loaded files.
struct Known {
    looked: Instant,
    files: Files,
    sides: Sides,
}

impl Tls {
    /// Loads the certificate files.
    pub fn load(settings: TlsSettings) -> Result<Arc<Self>, TlsError> {
        let name = ServerName::try_from(settings.name.clone()).map_err(|_| TlsError::Name(settings.name.clone()))?;
        let files = Files::read(&settings)?;
        let known = Known { looked: Instant::now(), sides: files.sides(&settings)?, files };
        Ok(Arc::new(Self { settings, name, known: Mutex::new(known) }))
    }

    /// Like [`Self::load`], but requires a certificate, which a node must present.
    pub fn of_node(settings: TlsSettings) -> Result<Arc<Self>, TlsError> {
        if settings.own.is_none() { Err(TlsError::Nothing) } else { Self::load(settings) }
    }

    /// The configuration for a new connection, reloaded if the files have changed.
    fn sides(&self) -> Sides {
        let mut known = self.known.lock();
        if known.looked.elapsed() >= LOOK_EVERY {
            known.looked = Instant::now();
            match self.news(&known.files) {
                Ok(None) => {}
                Ok(Some((files, sides))) => {
                    tracing::info!("certificates were reloaded; new connections use them");
                    (known.files, known.sides) = (files, sides);
                }
                Err(error) => {
                    tracing::warn!(%error, "cannot load the changed certificates; the previous ones stay in use")
                }
            }
        }
        known.sides.clone()
    }

    fn news(&self, known: &Files) -> Result<Option<(Files, Sides)>, TlsError> {
        let files = Files::read(&self.settings)?;
        if files == *known {
            return Ok(None);
        }
        let sides = files.sides(&self.settings)?;
        Ok(Some((files, sides)))
    }
}

//! TLS between nodes and to clients: who we are, and whom we believe. Knows no call.
//!
//! Both sides show a certificate of an authority that the other knows. Files may change at any time, and the next connection goes by them.
//! Addresses come and go, so a node is known by a name that is the same for the whole grid, and which its certificate must bear.

mod complaint;
mod dial;
mod files;
mod incoming;

use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use tokio_rustls::rustls::pki_types::ServerName;

pub use self::complaint::{complaint, refusal};
pub use self::dial::Dial;
use self::files::{Files, Sides};
pub use self::files::{Own, TlsError, TlsSettings};

/// Files are looked at when somebody connects, and no more often than this.
pub const LOOK_EVERY: Duration = Duration::from_secs(1);

/// See the module.
pub struct Tls {
    settings: TlsSettings,
    name: ServerName<'static>,
    known: Mutex<Known>,
}

/// What was there at the last look.
struct Known {
    looked: Instant,
    files: Files,
    sides: Sides,
}

impl Tls {
    /// Reads the files.
    ///
    /// # Errors
    /// See [`TlsError`].
    pub fn load(settings: TlsSettings) -> Result<Arc<Self>, TlsError> {
        let name = ServerName::try_from(settings.name.clone()).map_err(|_| TlsError::Name(settings.name.clone()))?;
        let files = Files::read(&settings)?;
        let known = Known { looked: Instant::now(), sides: files.sides(&settings)?, files };
        Ok(Arc::new(Self { settings, name, known: Mutex::new(known) }))
    }

    /// The same for a node, which has to show a certificate.
    ///
    /// # Errors
    /// See [`TlsError`].
    pub fn of_node(settings: TlsSettings) -> Result<Arc<Self>, TlsError> {
        if settings.own.is_none() { Err(TlsError::Nothing) } else { Self::load(settings) }
    }

    /// By what a connection goes that begins now.
    fn sides(&self) -> Sides {
        let mut known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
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

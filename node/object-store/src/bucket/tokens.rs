//! Keeps the credentials for Google Cloud or Azure fresh in the background.
//!
//! The library caches a token, and renews it inside the first request that comes within minutes of its expiry. The
//! deadline of that request may be shorter than the renewal takes. So only a background task asks the library.
//! Unlike the AWS SDK, the library does not reveal the expiry, so the task asks at a fixed interval.

use std::fmt::{self, Debug};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use featuregrid_base::tasks::{self, TaskHandle, TaskKind};
use object_store::CredentialProvider;
use parking_lot::Mutex;

use super::failure::causes;

/// How often the library is asked. It answers from its cache until a renewal is due.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// The timeout of one renewal, in any cloud. With a workload identity, a renewal usually takes one to three seconds.
pub(super) const RENEWAL_TIMEOUT: Duration = Duration::from_secs(20);

type SharedProvider<C> = Arc<dyn CredentialProvider<Credential = C>>;

/// Provides the latest credentials without waiting.
pub(super) struct RenewedToken<C> {
    latest: Arc<Mutex<Arc<C>>>,
    _renewal: TaskHandle,
}

impl<C: Send + Sync + 'static> RenewedToken<C> {
    /// Fetches the first credentials, and starts their renewal.
    pub(super) async fn start(provider: SharedProvider<C>) -> Result<Self, String> {
        let latest = Arc::new(Mutex::new(fetch(&provider).await?));
        let work = move |latest| renew(Arc::clone(&provider), latest);
        Ok(Self { _renewal: tasks::spawn(TaskKind::StoreCredentials, Arc::clone(&latest), work), latest })
    }

    pub(super) fn latest(&self) -> Arc<C> {
        Arc::clone(&self.latest.lock())
    }
}

#[async_trait]
impl<C: Send + Sync + 'static> CredentialProvider for RenewedToken<C> {
    type Credential = C;

    async fn get_credential(&self) -> object_store::Result<Arc<C>> {
        Ok(self.latest())
    }
}

impl<C> Debug for RenewedToken<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RenewedToken").finish_non_exhaustive()
    }
}

async fn fetch<C>(provider: &SharedProvider<C>) -> Result<Arc<C>, String> {
    match tokio::time::timeout(RENEWAL_TIMEOUT, provider.get_credential()).await {
        Ok(fetched) => fetched.map_err(|error| causes(&error)),
        Err(_) => Err(format!("the token service did not answer within {} s", RENEWAL_TIMEOUT.as_secs())),
    }
}

async fn renew<C>(provider: SharedProvider<C>, latest: Arc<Mutex<Arc<C>>>) {
    let mut is_failing = false;
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        let fetched = fetch(&provider).await;
        let was_failing = std::mem::replace(&mut is_failing, fetched.is_err());
        match fetched {
            Ok(credentials) => *latest.lock() = credentials,
            Err(error) if !was_failing => tracing::warn!(error, "cannot renew the token for a bucket; retrying"),
            Err(_) => {}
        }
    }
}

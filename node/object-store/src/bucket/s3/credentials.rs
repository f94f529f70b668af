//! Renews the AWS credentials in the background, long before they expire.
//!
//! The SDK's own cache renews them inside a request, whose deadline may be shorter than the renewal takes.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use aws_credential_types::provider::error::CredentialsError;
use aws_credential_types::provider::future;
use aws_sdk_s3::config::{Credentials, ProvideCredentials, SharedCredentialsProvider};
use featuregrid_base::retry::RetryPolicy;
use featuregrid_base::tasks::{self, TaskHandle, TaskKind};
use parking_lot::Mutex;

use crate::bucket::failure::causes;
use crate::bucket::tokens::RENEWAL_TIMEOUT;

/// The renewal interval for credentials without an expiry, as in the SDK.
const DEFAULT_INTERVAL: Duration = Duration::from_secs(15 * 60);
/// The shortest renewal interval. The renewal task also checks the wall clock at this interval, because the monotonic
/// clock does not advance while the machine is suspended.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// Provides the latest credentials without waiting.
#[derive(Debug)]
pub(super) struct RenewedCredentials {
    latest: Arc<Mutex<LatestCredentials>>,
    _renewal: TaskHandle,
}

#[derive(Debug)]
struct LatestCredentials {
    credentials: Credentials,
    renew_at: SystemTime,
    /// The error of the last renewal, if it failed.
    failure: Option<String>,
}

impl RenewedCredentials {
    /// Fetches the first credentials, and starts their renewal.
    pub(super) async fn start(provider: SharedCredentialsProvider) -> Result<Self, CredentialsError> {
        let first = provider.provide_credentials().await?;
        let latest = Arc::new(Mutex::new(LatestCredentials::new(first, SystemTime::now())));
        let work = move |latest| renew(provider.clone(), latest);
        Ok(Self { _renewal: tasks::spawn(TaskKind::StoreCredentials, Arc::clone(&latest), work), latest })
    }
}

impl ProvideCredentials for RenewedCredentials {
    fn provide_credentials<'a>(&'a self) -> future::ProvideCredentials<'a>
    where
        Self: 'a,
    {
        future::ProvideCredentials::ready(self.latest.lock().usable_at(SystemTime::now()))
    }
}

impl LatestCredentials {
    /// Schedules the renewal after half of the remaining lifetime, which leaves the other half for retries.
    fn new(credentials: Credentials, now: SystemTime) -> Self {
        let interval = match credentials.expiry() {
            Some(expiry) => expiry.duration_since(now).unwrap_or_default() / 2,
            None => DEFAULT_INTERVAL,
        };
        Self { credentials, renew_at: now + interval.max(CHECK_INTERVAL), failure: None }
    }

    fn usable_at(&self, now: SystemTime) -> Result<Credentials, CredentialsError> {
        let has_expired = self.credentials.expiry().is_some_and(|expiry| expiry <= now);
        match &self.failure {
            Some(failure) if has_expired => Err(CredentialsError::provider_error(format!(
                "the AWS credentials have expired, and cannot be renewed: {failure}"
            ))),
            _ => Ok(self.credentials.clone()),
        }
    }
}

async fn renew(provider: SharedCredentialsProvider, latest: Arc<Mutex<LatestCredentials>>) {
    let mut backoff = RetryPolicy::OUTAGE.backoff();
    loop {
        let renew_at = latest.lock().renew_at;
        if let Ok(left) = renew_at.duration_since(SystemTime::now()) {
            tokio::time::sleep(left.min(CHECK_INTERVAL)).await;
            continue;
        }

        let renewed = tokio::time::timeout(RENEWAL_TIMEOUT, provider.provide_credentials()).await;
        match renewed.unwrap_or_else(|_| Err(CredentialsError::provider_timed_out(RENEWAL_TIMEOUT))) {
            Ok(credentials) => {
                *latest.lock() = LatestCredentials::new(credentials, SystemTime::now());
                backoff.reset();
            }
            Err(error) => {
                let error = causes(&error);
                let earlier_failure = latest.lock().failure.replace(error.clone());
                if earlier_failure.is_none() {
                    tracing::warn!(error, "cannot renew the AWS credentials; retrying");
                }
                backoff.pause().await;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> SystemTime {
        SystemTime::UNIX_EPOCH + Duration::from_secs(seconds)
    }

    fn fetched_at_100(expiry: Option<u64>) -> LatestCredentials {
        LatestCredentials::new(Credentials::new("id", "secret", None, expiry.map(at), "tests"), at(100))
    }

    #[test]
    fn renewal_is_due_after_half_of_the_lifetime() {
        let due = [Some(3700), Some(50), None].map(|expiry| fetched_at_100(expiry).renew_at);
        assert_eq!(due, [1900, 102, 1000].map(at));
    }

    #[test]
    fn failed_renewal_matters_only_after_the_expiry() {
        let latest = LatestCredentials { failure: Some("denied".to_owned()), ..fetched_at_100(Some(200)) };
        assert!(latest.usable_at(at(199)).is_ok());
        assert!(causes(&latest.usable_at(at(200)).unwrap_err()).ends_with("cannot be renewed: denied"));
    }
}

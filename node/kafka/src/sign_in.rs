//! Tokens for SASL OAUTHBEARER. One task fetches and renews the token of all clients of a cluster.
//!
//! librdkafka's own `oidc` needs libcurl, and would ask the issuer for each of a node's dozens of clients. `method`
//! reads the settings; `oidc`, `msk` and `token` obtain tokens.

mod method;
mod msk;
mod oidc;
#[cfg(test)]
mod tests;
mod token;

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwapOption;
use featuregrid_base::clock;
use featuregrid_base::obstacles::{ObstacleCause, ObstacleReporter};
use featuregrid_base::retry::RetryPolicy;
use featuregrid_base::tasks::{self, TaskHandle, TaskKind};

pub(super) use self::method::SIGN_IN_SETTINGS;
use self::method::SignInMethod;
pub(super) use self::token::BearerToken;
use super::settings::{KafkaSettings, KafkaSettingsError};

const FETCH_TIMEOUT: Duration = Duration::from_secs(20);
/// The shortest time between two renewals, and the interval at which a token file is read.
const RENEWAL_DELAY_MIN: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct TokenSource {
    current: Arc<ArcSwapOption<BearerToken>>,
    /// The SASL extensions, as alternating names and values.
    pub(super) extensions: Vec<String>,
    _renewal: TaskHandle,
}

impl TokenSource {
    /// Returns `None` if the settings need no token.
    pub(super) fn start(brokers: &str, settings: &KafkaSettings) -> Result<Option<Self>, KafkaSettingsError> {
        let refused = |error: anyhow::Error| KafkaSettingsError::Refused { why: format!("{error:#}") };
        let Some(method) = SignInMethod::of(brokers, settings).map_err(refused)? else { return Ok(None) };
        let extensions = method::extensions(settings).map_err(refused)?;

        let current = Arc::default();
        let method = Arc::new(method);
        let renewal =
            tasks::spawn(TaskKind::SignIn, Arc::clone(&current), move |current| renew(Arc::clone(&method), current));
        Ok(Some(Self { current, extensions, _renewal: renewal }))
    }

    pub(super) fn current(&self) -> Option<Arc<BearerToken>> {
        self.current.load_full()
    }
}

/// Renews the token after 80 % of its lifetime. While renewals fail, clients keep the previous token.
async fn renew(method: Arc<SignInMethod>, current: Arc<ArcSwapOption<BearerToken>>) {
    let obstacle = ObstacleReporter::new(ObstacleCause::SignIn);
    let mut backoff = RetryPolicy::OUTAGE.backoff();
    loop {
        let delay = match method.fetch().await {
            Ok(token) => {
                obstacle.clear();
                backoff.reset();
                let remaining = Duration::from_micros((token.expires - clock::wall()).0.max(0).unsigned_abs());
                if current.load().as_deref() != Some(&token) {
                    current.store(Some(Arc::new(token)));
                }
                match *method {
                    SignInMethod::File(_) => RENEWAL_DELAY_MIN,
                    _ => (remaining * 4 / 5).max(RENEWAL_DELAY_MIN),
                }
            }
            Err(error) => {
                obstacle.report(format!("a token for Kafka: {error:#}"), method.help());
                backoff.next_delay()
            }
        };
        tokio::time::sleep(delay).await;
    }
}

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
use featuregrid_base::log::backoff::RetryBackoff;
use featuregrid_base::obstacles::{ObstacleCause, ObstacleReporter};
use featuregrid_base::{background, clock};
use tokio::task::JoinHandle;

pub(super) use self::method::SIGN_IN_SETTINGS;
use self::method::SignInMethod;
pub(super) use self::token::BearerToken;
use super::settings::{KafkaSettings, KafkaSettingsError};

const FETCH_TIMEOUT: Duration = Duration::from_secs(20);
/// Also the interval at which a token file is read.
const RENEWAL_DELAY_MIN: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct TokenSource {
    current: Arc<ArcSwapOption<BearerToken>>,
    /// SASL extensions: names and values in turn.
    pub(super) extensions: Vec<String>,
    renewal: JoinHandle<()>,
}

impl TokenSource {
    /// Returns `None` if the settings need no token.
    pub(super) fn start(brokers: &str, settings: &KafkaSettings) -> Result<Option<Self>, KafkaSettingsError> {
        let refused = |error: anyhow::Error| KafkaSettingsError::Refused { why: format!("{error:#}") };
        let Some(method) = SignInMethod::of(brokers, settings).map_err(refused)? else { return Ok(None) };
        let extensions = method::extensions(settings).map_err(refused)?;
        let current = Arc::default();
        let renewal = background::handle().spawn(renew(method, Arc::clone(&current)));
        Ok(Some(Self { current, extensions, renewal }))
    }

    pub(super) fn current(&self) -> Option<Arc<BearerToken>> {
        self.current.load_full()
    }
}

impl Drop for TokenSource {
    fn drop(&mut self) {
        self.renewal.abort();
    }
}

/// While a renewal fails, clients keep the previous token.
async fn renew(method: SignInMethod, current: Arc<ArcSwapOption<BearerToken>>) {
    let obstacle = ObstacleReporter::new(ObstacleCause::SignIn);
    let mut backoff = RetryBackoff::default();
    loop {
        let delay = match method.fetch().await {
            Ok(token) => {
                obstacle.clear();
                backoff.reset();
                let remaining = Duration::from_micros((token.expires - clock::wall()).0.max(0).unsigned_abs());
                if current.load().as_deref() != Some(&token) {
                    current.store(Some(Arc::new(token)));
                }
                match method {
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

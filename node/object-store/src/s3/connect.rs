//! Builds the S3 client from credentials, region and endpoint, probes the bucket, and explains configuration errors.

use std::sync::Arc;
use std::time::Duration;

use aws_config::retry::RetryConfig;
use aws_config::timeout::TimeoutConfig;
use aws_config::{BehaviorVersion, Region, SdkConfig};
use aws_sdk_s3::Client;
use aws_sdk_s3::config::{IdentityCache, ResponseChecksumValidation, StalledStreamProtectionConfig};
use aws_smithy_http_client::{Builder, tls};
use featuregrid_actors::ports::{ObjectKey, PutCondition};
use featuregrid_base::entropy;
use featuregrid_protocol::ids::Nonce;
use tokio::time::Instant;

use super::credentials::RenewedCredentials;
use super::failure::causes;
use super::interceptors::RequestCounter;
use super::{S3Failure, S3Store, retry};
use crate::meter::StoreMeter;
use crate::object::ObjectStore;
use crate::open::OpenStoreError;
use crate::selftest::trial;
use crate::settings::{S3Options, StoreLocation};

/// Short, so that a lease renewal can abandon a slow connection attempt and still make another in time.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(800);
/// Below the idle timeout of S3 and common proxies: a write on a closed connection has an unknown outcome.
const IDLE_MAX: Duration = Duration::from_secs(15);
/// A store that does not respond for this long is down or misconfigured.
const PROBE_TIMEOUT: Duration = Duration::from_secs(20);
/// The signing region if only an endpoint is set; servers other than AWS expect it.
const REGION: &str = "us-east-1";

/// Connects to a bucket and probes list, create and delete.
pub(crate) async fn connect(
    bucket: &str,
    prefix: &str,
    options: &S3Options,
    meter: Arc<StoreMeter>,
) -> Result<S3Store, OpenStoreError> {
    connect_with(&load(options).await, bucket, prefix, options, meter, PROBE_TIMEOUT).await
}

/// Like [`connect`], with a given SDK configuration.
pub(super) async fn connect_with(
    sdk: &SdkConfig,
    bucket: &str,
    prefix: &str,
    options: &S3Options,
    meter: Arc<StoreMeter>,
    timeout: Duration,
) -> Result<S3Store, OpenStoreError> {
    let (store, server) = unprobed(sdk, bucket, prefix, options, meter).await?;
    store.probe(timeout).await.map_err(|failure| to_open_error(store.location(), server, failure))?;
    Ok(store)
}

/// Builds the store without sending any request to it. Also returns the name of the server, for error messages.
pub(super) async fn unprobed(
    sdk: &SdkConfig,
    bucket: &str,
    prefix: &str,
    options: &S3Options,
    meter: Arc<StoreMeter>,
) -> Result<(S3Store, String), OpenStoreError> {
    let place = StoreLocation::Bucket { bucket: bucket.to_owned(), prefix: prefix.to_owned() }.to_string();
    let s3_variable = std::env::var("AWS_ENDPOINT_URL_S3").ok().filter(|endpoint| !endpoint.is_empty());
    let endpoint = options.endpoint.clone().or(s3_variable).or_else(|| sdk.endpoint_url().map(str::to_owned));
    if sdk.region().is_none() {
        return Err(OpenStoreError::Region { place });
    }

    let Some(credentials) = sdk.credentials_provider() else {
        return Err(OpenStoreError::NoCredentials { place, why: "none configured".to_owned() });
    };
    let credentials = RenewedCredentials::start(credentials).await;
    let credentials = credentials.map_err(|error| OpenStoreError::NoCredentials { place, why: causes(&error) })?;

    let mut config = aws_sdk_s3::config::Builder::from(sdk)
        .credentials_provider(credentials)
        .identity_cache(IdentityCache::no_cache())
        .force_path_style(options.path_style.unwrap_or(endpoint.is_some()))
        // Our formats have their own checksums, which identify the damage. An SDK checksum error would look like a
        // permanent outage.
        .response_checksum_validation(ResponseChecksumValidation::WhenRequired)
        .interceptor(RequestCounter(Arc::clone(&meter)));
    // Only featuregrid's own setting is passed on. The SDK finds the other endpoints by itself.
    if let Some(endpoint) = &options.endpoint {
        config = config.endpoint_url(endpoint);
    }

    let store = S3Store {
        client: Client::from_conf(config.build()),
        bucket: bucket.to_owned(),
        prefix: prefix.to_owned(),
        encryption: options.encryption.clone(),
        is_tls: endpoint.as_deref().is_none_or(|endpoint| endpoint.starts_with("https:")),
        throttled_writes: Arc::default(),
        unanswered_writes: Arc::default(),
        etag_form: Arc::default(),
        failure_log: Arc::default(),
        meter,
    };
    Ok((store, endpoint.unwrap_or_else(|| "AWS".to_owned())))
}

/// Loads the SDK configuration from the environment and `options`, with the SDK's retries disabled.
pub(super) async fn load(options: &S3Options) -> SdkConfig {
    let client = Builder::new()
        .tls_provider(tls::Provider::Rustls(tls::rustls_provider::CryptoMode::Ring))
        .pool_idle_timeout(IDLE_MAX)
        .build_https();
    #[expect(deprecated, reason = "later versions add a read timeout, but each request has a deadline of its own")]
    let mut loader = aws_config::defaults(BehaviorVersion::v2026_01_12())
        .http_client(client)
        .retry_config(RetryConfig::disabled())
        .timeout_config(TimeoutConfig::builder().connect_timeout(CONNECT_TIMEOUT).build())
        // Deadlines already bound slow transfers.
        .stalled_stream_protection(StalledStreamProtectionConfig::disabled());
    if let Some(endpoint) = &options.endpoint {
        loader = loader.endpoint_url(endpoint);
    }

    let is_set = |name: &str| std::env::var(name).is_ok_and(|value| !value.is_empty());
    let has_endpoint = options.endpoint.is_some() || is_set("AWS_ENDPOINT_URL") || is_set("AWS_ENDPOINT_URL_S3");
    match &options.region {
        Some(region) => loader = loader.region(Region::new(region.clone())),
        None if has_endpoint && !is_set("AWS_REGION") && !is_set("AWS_DEFAULT_REGION") => {
            loader = loader.region(Region::from_static(REGION));
        }
        None => {}
    }
    loader.load().await
}

impl S3Store {
    /// Lists, creates and deletes once, so that missing permissions are reported at startup.
    async fn probe(&self, timeout: Duration) -> Result<(), S3Failure> {
        let deadline = Instant::now() + timeout;
        // List at most one object, from the top of the store.
        retry::until(deadline, || self.page("", None, 1)).await?;

        let key = trial(&format!("probe-{}", ObjectKey::part_name(Nonce(entropy::number()))));
        retry::until(deadline, || async {
            let written = self.put_whole(&key, self.body(&b"probe"[..].into()), &PutCondition::Absent).await;
            match written {
                // 412 means that the object exists, so an earlier attempt has succeeded.
                Err(failure) if failure.status == Some(412) => Ok(()),
                written => written.map(drop),
            }
        })
        .await?;

        retry::until(deadline, || self.delete(&key)).await.map(drop)
    }
}

/// Maps common bucket failures to specific errors.
fn to_open_error(place: String, server: String, failure: S3Failure) -> OpenStoreError {
    let why = failure.to_string();
    if failure.is_transient() {
        return OpenStoreError::Unreachable { place, server, why };
    }

    match (failure.code.as_str(), failure.status) {
        ("NoSuchBucket", _) => OpenStoreError::NoBucket { place, server },
        (
            "InvalidAccessKeyId"
            | "SignatureDoesNotMatch"
            | "InvalidToken"
            | "ExpiredToken"
            | "TokenRefreshRequired"
            | "UnrecognizedClientException"
            | "RequestTimeTooSkewed",
            _,
        ) => OpenStoreError::BadCredentials { place, server, why },
        ("PermanentRedirect" | "AuthorizationHeaderMalformed" | "IllegalLocationConstraintException", _)
        | (_, Some(301 | 307)) => OpenStoreError::OtherRegion { place, why },
        (_, Some(401 | 403)) => OpenStoreError::Denied { place, server, why },
        ("NotImplemented", _) | (_, Some(501)) => OpenStoreError::NoConditions { place, why },
        _ => OpenStoreError::Refused { place, server, why },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bucket_failures_map_to_specific_errors() {
        let said = |status: u16, code: &str| {
            let failure =
                S3Failure { was_sent: true, status: Some(status), code: code.to_owned(), message: "m".to_owned() };
            to_open_error("s3://grid/a".to_owned(), "http://s3:7070".to_owned(), failure).to_string()
        };
        for (status, code, want) in [
            (404, "NoSuchBucket", "the bucket does not exist"),
            (403, "AccessDenied", "s3:PutObject"),
            (403, "InvalidAccessKeyId", "rejects these credentials"),
            (403, "SignatureDoesNotMatch", "rejects these credentials"),
            (400, "ExpiredToken", "rejects these credentials"),
            (301, "PermanentRedirect", "store.region"),
            (400, "AuthorizationHeaderMalformed", "store.region"),
            (501, "NotImplemented", "does not support conditional writes"),
            (503, "SlowDown", "does not answer"),
            (418, "Teapot", "418 Teapot: m"),
        ] {
            let said = said(status, code);
            assert!(said.starts_with("s3://grid/a: ") && said.contains(want), "{code}: {said}");
        }
    }
}

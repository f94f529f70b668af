//! Builds the S3 client from credentials, region and endpoint.

use std::sync::Arc;
use std::time::Duration;

use aws_config::retry::RetryConfig;
use aws_config::timeout::TimeoutConfig;
use aws_config::{BehaviorVersion, Region, SdkConfig};
use aws_sdk_s3::Client;
use aws_sdk_s3::config::{IdentityCache, ResponseChecksumValidation, SharedHttpClient, StalledStreamProtectionConfig};
use aws_smithy_http_client::proxy::ProxyConfig;
use aws_smithy_http_client::tls::{self, TlsContext, TrustStore};
use aws_smithy_http_client::{Builder, Connector};
use featuregrid_base::http_client::read_authorities;

use super::S3Api;
use super::credentials::RenewedCredentials;
use super::interceptors::RequestCounter;
use crate::bucket::IDLE_MAX;
use crate::bucket::connect::{EnvironmentVariables, SetupError};
use crate::bucket::failure::causes;
use crate::meter::StoreMeter;
use crate::settings::{BucketOptions, StoreProxy};

/// Short, so that a lease renewal can abandon a slow connection attempt and still make another in time.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(800);
/// The signing region if only an endpoint is set; servers other than AWS expect it.
const REGION: &str = "us-east-1";

impl S3Api {
    pub(in crate::bucket) async fn open(
        bucket: &str,
        options: &BucketOptions,
        variables: &EnvironmentVariables,
        meter: Arc<StoreMeter>,
    ) -> Result<Self, SetupError> {
        Self::with_sdk(&load(options, variables).await?, bucket, options, variables, meter).await
    }

    pub(super) async fn with_sdk(
        sdk: &SdkConfig,
        bucket: &str,
        options: &BucketOptions,
        variables: &EnvironmentVariables,
        meter: Arc<StoreMeter>,
    ) -> Result<Self, SetupError> {
        let endpoint = options.endpoint.as_deref().or(variables.get("AWS_ENDPOINT_URL_S3")).or(sdk.endpoint_url());
        if sdk.region().is_none() {
            return Err(SetupError::Region);
        }

        let provider =
            sdk.credentials_provider().ok_or_else(|| SetupError::Credentials("none configured".to_owned()))?;
        let credentials = RenewedCredentials::start(provider).await;
        let credentials = credentials.map_err(|error| SetupError::Credentials(causes(&error)))?;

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

        Ok(Self {
            client: Client::from_conf(config.build()),
            server: endpoint.unwrap_or("AWS").to_owned(),
            bucket: bucket.to_owned(),
            encryption: options.encryption.clone(),
            is_tls: endpoint.is_none_or(|endpoint| endpoint.starts_with("https:")),
            etag_form: Arc::default(),
            failure_log: Arc::default(),
            meter,
        })
    }
}

/// The HTTP client for S3 and for the services that issue credentials.
fn http_client(proxy: StoreProxy, ca_bundle: Option<&str>) -> Result<SharedHttpClient, SetupError> {
    let mut trusted = TrustStore::default();
    // The certificates are checked first, because the SDK panics on an invalid one.
    match ca_bundle.map(|path| read_authorities(path.as_ref()).map_err(|error| error.to_string())) {
        Some(Ok(authorities)) => trusted = trusted.with_pem_certificate(authorities.pem),
        // The variable may be meant for another program, and the authorities of the system may suffice.
        Some(Err(error)) => tracing::warn!(error, "AWS_CA_BUNDLE is ignored"),
        None => {}
    }
    let context = TlsContext::builder().with_trust_store(trusted).build();
    let context = context.map_err(|error| SetupError::Invalid(causes(&error)))?;

    // Only a connector has a proxy setting, so the connectors of the client are built here.
    Ok(Builder::new().build_with_connector_fn(move |settings, components| {
        let mut connector = Connector::builder().pool_idle_timeout(IDLE_MAX).proxy_config(match proxy {
            StoreProxy::Off => ProxyConfig::disabled(),
            StoreProxy::Environment => ProxyConfig::from_env(),
        });
        connector.set_connector_settings(settings.cloned());
        connector.set_sleep_impl(components.and_then(|components| components.sleep_impl()));
        let provider = tls::Provider::Rustls(tls::rustls_provider::CryptoMode::Ring);
        connector.tls_provider(provider).tls_context(context.clone()).build()
    }))
}

/// Loads the SDK configuration from the environment and `options`, with the SDK's retries disabled.
pub(super) async fn load(options: &BucketOptions, variables: &EnvironmentVariables) -> Result<SdkConfig, SetupError> {
    let client = http_client(options.proxy, variables.get("AWS_CA_BUNDLE"))?;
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

    let is_set = |name: &str| variables.get(name).is_some();
    let has_endpoint = options.endpoint.is_some() || is_set("AWS_ENDPOINT_URL") || is_set("AWS_ENDPOINT_URL_S3");
    match &options.region {
        Some(region) => loader = loader.region(Region::new(region.clone())),
        None if has_endpoint && !is_set("AWS_REGION") && !is_set("AWS_DEFAULT_REGION") => {
            loader = loader.region(Region::from_static(REGION));
        }
        None => {}
    }
    Ok(loader.load().await)
}

//! The token of Amazon MSK with IAM: a presigned URL for the action `kafka-cluster:Connect`, in base64. Only the broker
//! sees this URL; the node does not call it.

use std::time::{Duration, SystemTime};

use anyhow::Context as _;
use aws_config::{BehaviorVersion, Region};
use aws_credential_types::Credentials;
use aws_credential_types::provider::ProvideCredentials as _;
use aws_sigv4::http_request::{SignableBody, SignableRequest, SignatureLocation, SigningSettings, sign};
use aws_sigv4::sign::v4::SigningParams;
use aws_smithy_http_client::{Builder, tls};
use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use featuregrid_protocol::time::Timestamp;
use url::Url;

use super::BearerToken;

/// The lifetime of a token, the same as in AWS's own signers.
const LIFETIME: Duration = Duration::from_secs(900);

/// The region in a name such as `b-1.shop.c2.kafka.eu-west-1.amazonaws.com:9098`.
pub(super) fn region_of(brokers: &str) -> Option<&str> {
    let (service, region) = brokers.split_once(".amazonaws.com")?.0.rsplit_once('.')?;
    (service.ends_with(".kafka") || service.ends_with(".kafka-serverless")).then_some(region)
}

pub(super) async fn fetch(region: Option<String>) -> anyhow::Result<BearerToken> {
    let client = Builder::new().tls_provider(tls::Provider::Rustls(tls::rustls_provider::CryptoMode::Ring));
    let mut loader = aws_config::defaults(BehaviorVersion::latest()).http_client(client.build_https());
    if let Some(region) = region {
        loader = loader.region(Region::new(region));
    }
    let sdk = loader.load().await;
    let region = sdk.region().context("the region is unknown; set sasl.oauthbearer.region")?;
    let credentials = sdk.credentials_provider().context("no AWS credentials")?.provide_credentials().await?;

    let now = SystemTime::now();
    let expires = credentials.expiry().map_or(now + LIFETIME, |expiry| expiry.min(now + LIFETIME));
    let expires = Timestamp(expires.duration_since(SystemTime::UNIX_EPOCH)?.as_micros() as i64);
    let url = presign(credentials, region.as_ref(), now)?;
    BearerToken::new(BASE64_URL_SAFE_NO_PAD.encode(url.as_str()), Some(expires))
}

pub(super) fn presign(credentials: Credentials, region: &str, now: SystemTime) -> anyhow::Result<Url> {
    let mut url = Url::parse(&format!("https://kafka.{region}.amazonaws.com/?Action=kafka-cluster%3AConnect"))?;
    let mut settings = SigningSettings::default();
    settings.signature_location = SignatureLocation::QueryParams;
    settings.expires_in = Some(LIFETIME);

    let identity = credentials.into();
    let signer = SigningParams::builder().identity(&identity).region(region).name("kafka-cluster").time(now);
    let request = SignableRequest::new("GET", url.as_str(), std::iter::empty(), SignableBody::empty())?;
    let (signed, _) = sign(request, &signer.settings(settings).build()?.into())?.into_parts();

    let agent = concat!("featuregrid/", env!("CARGO_PKG_VERSION"));
    url.query_pairs_mut().extend_pairs(signed.params()).append_pair("User-Agent", agent);
    Ok(url)
}

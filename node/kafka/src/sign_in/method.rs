//! Chooses the way to obtain tokens from the settings `sasl.*`.

use std::path::PathBuf;

use anyhow::{Context as _, bail, ensure};

use super::oidc::OidcIssuer;
use super::{BearerToken, FETCH_TIMEOUT, KafkaSettings, msk, token};

/// Settings that featuregrid reads itself, and does not pass on. All but the last two have librdkafka's names.
pub(crate) const SIGN_IN_SETTINGS: &[&str] = &[
    "https.ca.location",
    "sasl.oauthbearer.method",
    "sasl.oauthbearer.extensions",
    "sasl.oauthbearer.token.endpoint.url",
    "sasl.oauthbearer.client.id",
    "sasl.oauthbearer.client.secret",
    "sasl.oauthbearer.scope",
    "sasl.oauthbearer.grant.type",
    "sasl.oauthbearer.assertion.file",
    "sasl.oauthbearer.file",
    "sasl.oauthbearer.region",
];

pub(super) enum SignInMethod {
    /// Requests tokens from an OAuth 2.0 issuer.
    Oidc(Box<OidcIssuer>),
    /// Signs tokens for Amazon MSK with the node's AWS credentials.
    AwsMskIam { region: Option<String> },
    /// Reads the token from a file that another program renews.
    File(PathBuf),
}

impl SignInMethod {
    /// Returns `None` if featuregrid need not obtain tokens with these settings.
    pub(super) fn of(brokers: &str, settings: &KafkaSettings) -> anyhow::Result<Option<Self>> {
        let is_sasl =
            settings.get("security.protocol").is_some_and(|protocol| protocol.to_lowercase().starts_with("sasl"));
        let mechanism = settings.get("sasl.mechanism").or(settings.get("sasl.mechanisms")).unwrap_or("GSSAPI");
        let method = settings.get("sasl.oauthbearer.method").map(str::to_lowercase).filter(|name| name != "default");

        let active_mechanism = is_sasl.then_some(mechanism);
        match (active_mechanism, method.as_deref()) {
            (Some("GSSAPI"), _) => bail!(
                "Kerberos (GSSAPI, the default mechanism) is not supported; set sasl.mechanism to SCRAM-SHA-512, SCRAM-SHA-256, PLAIN or OAUTHBEARER"
            ),
            (Some("AWS_MSK_IAM"), _) => {
                bail!("for IAM, set sasl.mechanism=OAUTHBEARER and sasl.oauthbearer.method=aws_msk_iam")
            }
            (Some("OAUTHBEARER"), Some("oidc")) => Ok(Some(Self::Oidc(Box::new(OidcIssuer::of(settings)?)))),
            (Some("OAUTHBEARER"), Some("aws_msk_iam")) => {
                let region = settings.get("sasl.oauthbearer.region").or(msk::region_of(brokers));
                Ok(Some(Self::AwsMskIam { region: region.map(str::to_owned) }))
            }
            (Some("OAUTHBEARER"), Some("file")) => {
                Ok(Some(Self::File(required(settings, "sasl.oauthbearer.file")?.into())))
            }
            // librdkafka then makes unsigned tokens itself.
            (Some("OAUTHBEARER"), None) if settings.get("enable.sasl.oauthbearer.unsecure.jwt") == Some("true") => {
                Ok(None)
            }
            (Some("OAUTHBEARER"), _) => bail!("set sasl.oauthbearer.method to oidc, aws_msk_iam or file"),
            (_, Some(_)) => {
                bail!("sasl.oauthbearer.method needs security.protocol=SASL_SSL and sasl.mechanism=OAUTHBEARER")
            }
            (_, None) => Ok(None),
        }
    }

    pub(super) async fn fetch(&self) -> anyhow::Result<BearerToken> {
        match self {
            Self::Oidc(issuer) => issuer.fetch().await,
            Self::AwsMskIam { region } => {
                tokio::time::timeout(FETCH_TIMEOUT, msk::fetch(region.clone())).await.context("AWS credentials")?
            }
            Self::File(path) => BearerToken::new(token::read(path)?, None).with_context(|| path.display().to_string()),
        }
    }

    pub(super) fn help(&self) -> &'static str {
        match self {
            Self::Oidc(_) => "check the issuer, and the settings sasl.oauthbearer.*",
            Self::AwsMskIam { .. } => "give the node AWS credentials: a role, a profile or keys",
            Self::File(_) => "write a valid token to the file",
        }
    }
}

pub(super) fn required<'s>(settings: &'s KafkaSettings, name: &str) -> anyhow::Result<&'s str> {
    settings.get(name).with_context(|| format!("this sasl.oauthbearer.method needs the setting {name}"))
}

/// Parses the SASL extensions into alternating names and values, and validates them against RFC 7628.
pub(super) fn extensions(settings: &KafkaSettings) -> anyhow::Result<Vec<String>> {
    let mut all = Vec::new();
    for pair in settings.get("sasl.oauthbearer.extensions").into_iter().flat_map(|list| list.split(',')) {
        let (name, value) = pair.trim().split_once('=').unwrap_or_default();
        // The RFC reserves the name `auth` for the token.
        let is_valid_name = !matches!(name, "" | "auth") && name.bytes().all(|byte| byte.is_ascii_alphabetic());
        let is_printable_value = value.bytes().all(|byte| matches!(byte, b' '..=b'~'));
        ensure!(
            is_valid_name && is_printable_value,
            "sasl.oauthbearer.extensions: `{pair}` is invalid; write for example logicalCluster=lkc-1,identityPoolId=pool-1"
        );
        all.extend([name.to_owned(), value.to_owned()]);
    }
    Ok(all)
}

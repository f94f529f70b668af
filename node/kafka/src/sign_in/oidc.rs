//! Asks an OAuth 2.0 issuer for a token, with a client secret (RFC 6749) or a signed assertion (RFC 7523).

use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail, ensure};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use bytes::Bytes;
use featuregrid_base::clock;
use featuregrid_base::http_client::HttpClient;
use featuregrid_base::reload::ReloadedValue;
use featuregrid_protocol::time::Span;
use hyper::{Request, Uri, header};
use serde_json::Value;
use url::form_urlencoded::Serializer;

use super::method::required;
use super::{BearerToken, FETCH_TIMEOUT, KafkaSettings, token};

const CLIENT_CREDENTIALS: &str = "client_credentials";
const JWT_BEARER: &str = "urn:ietf:params:oauth:grant-type:jwt-bearer";
const REPLY_BYTES_MAX: usize = 1 << 20;

pub(super) struct OidcIssuer {
    client: HttpClient,
    url: Uri,
    /// The form fields that are the same in every request.
    form: Vec<(&'static str, String)>,
    credential: ClientCredential,
}

enum ClientCredential {
    Basic {
        id: String,
        secret: ReloadedValue<String>,
    },
    /// The file is read for each request, because the platform rotates it.
    Assertion {
        /// The form field in which the file's content is sent.
        field: &'static str,
        file: PathBuf,
    },
}

impl OidcIssuer {
    pub(super) fn of(settings: &KafkaSettings) -> anyhow::Result<Self> {
        let url = required(settings, "sasl.oauthbearer.token.endpoint.url")?.parse::<Uri>().ok();
        let url = url.filter(|url| matches!(url.scheme_str(), Some("http" | "https")));
        let url = url.context("sasl.oauthbearer.token.endpoint.url is not a URL; write https://HOST/PATH")?;

        let grant = settings.get("sasl.oauthbearer.grant.type").unwrap_or(CLIENT_CREDENTIALS);
        let mut form = vec![("grant_type", grant)];
        if let Some(scope) = settings.get("sasl.oauthbearer.scope") {
            form.push(("scope", scope));
        }

        // Which settings are required depends on the grant, so each arm applies `?` only to those that it needs.
        let client_id = required(settings, "sasl.oauthbearer.client.id");
        let assertion_file = required(settings, "sasl.oauthbearer.assertion.file");
        let credential = match (grant, assertion_file) {
            (JWT_BEARER, file) => ClientCredential::Assertion { field: "assertion", file: file?.into() },
            (CLIENT_CREDENTIALS, Ok(file)) => {
                form.push(("client_id", client_id?));
                form.push(("client_assertion_type", "urn:ietf:params:oauth:client-assertion-type:jwt-bearer"));
                ClientCredential::Assertion { field: "client_assertion", file: file.into() }
            }
            (CLIENT_CREDENTIALS, Err(_)) => {
                let id = client_id?.to_owned();
                let name = "sasl.oauthbearer.client.secret";
                ClientCredential::Basic { id, secret: ReloadedValue::line(required(settings, name)?).context(name)? }
            }
            _ => bail!("sasl.oauthbearer.grant.type must be {CLIENT_CREDENTIALS} or {JWT_BEARER}"),
        };

        // `probe` is librdkafka's value for the default certificate authorities.
        let authorities = settings.get("https.ca.location").filter(|path| *path != "probe").map(Path::new);
        let client = HttpClient::new(authorities, None).context("https.ca.location")?;
        let form = form.into_iter().map(|(name, value)| (name, value.to_owned())).collect();
        Ok(Self { client, url, form, credential })
    }

    pub(super) async fn fetch(&self) -> anyhow::Result<BearerToken> {
        self.exchange().await.with_context(|| format!("issuer {}", self.url.host().unwrap_or_default()))
    }

    async fn exchange(&self) -> anyhow::Result<BearerToken> {
        let sent_at = clock::wall();
        let reply = self.client.send(self.request()?, FETCH_TIMEOUT, REPLY_BYTES_MAX).await?;
        let body: Value = serde_json::from_slice(reply.body()).unwrap_or_default();
        let reason: Vec<_> = ["error", "error_description"].iter().filter_map(|name| body[name].as_str()).collect();
        ensure!(reply.status().is_success(), "{} {:.300}", reply.status(), reason.join(": "));

        let value = body["access_token"].as_str().context("the response has no access_token")?;
        // Some issuers write the number as text.
        let seconds = body["expires_in"].to_string().trim_matches('"').parse::<u32>().ok();
        BearerToken::new(value.to_owned(), seconds.map(|seconds| sent_at + Span::seconds(seconds.into())))
    }

    fn request(&self) -> anyhow::Result<Request<Bytes>> {
        let mut request = Request::post(&self.url)
            .header(header::CONTENT_TYPE, "application/x-www-form-urlencoded")
            .header(header::ACCEPT, "application/json");
        let mut form = Serializer::new(String::new());
        form.extend_pairs(&self.form);
        match &self.credential {
            // The id and the secret are not percent-encoded, which matches librdkafka and the default of Kafka's Java
            // client.
            ClientCredential::Basic { id, secret } => {
                let pair = BASE64_STANDARD.encode(format!("{id}:{}", secret.get()));
                request = request.header(header::AUTHORIZATION, format!("Basic {pair}"));
            }
            ClientCredential::Assertion { field, file } => {
                form.append_pair(field, &token::read(file)?);
            }
        }
        Ok(request.body(form.finish().into())?)
    }
}

//! Reads schemas and their references through Confluent's registry API, and through Apicurio's for its global ids.
//!
//! Confluent files each schema under a name, its *subject*. A prefix of the subject selects a *context*, a namespace
//! with its own ids: `:.staging:orders-value` lies in the context `:.staging:`. A schema refers to another by subject
//! and version, and a subject without a prefix then lies in the context of the referring schema.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use featuregrid_actors::schemas::RegistryAnswer;
use featuregrid_base::http_client::{HttpClient, HttpProxy};
use featuregrid_base::secrets::is_known_path;
use featuregrid_protocol::limits::{OBJECT_BYTES_MAX, SCHEMA_REFERENCES_MAX};
use featuregrid_protocol::schema::{KnownSchema, SchemaDocument, SchemaId, SchemaKind, SchemaSubject};
use hyper::header::AUTHORIZATION;
use hyper::{Request, StatusCode};
use serde_json::Value;
use url::Url;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// Confluent's error code. A plain 404 may come from a proxy or a wrong path.
const SCHEMA_NOT_FOUND: u64 = 40403;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RegistrySettings {
    pub url: Url,
    pub login: Option<RegistryLogin>,
    pub ca: Option<PathBuf>,
    pub proxy: Option<HttpProxy>,
}

/// The credentials for the registry. The secret's file is read for each request, so that it can be rotated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RegistryLogin {
    Basic { user: String, password_file: PathBuf },
    Bearer { token_file: PathBuf },
}

#[derive(Clone, Debug)]
pub struct RegistryClient {
    http: HttpClient,
    settings: RegistrySettings,
}

/// The path of a schema in one of the two APIs.
#[derive(Clone, PartialEq)]
enum SchemaAddress {
    /// The path segments, and an optional query parameter.
    Confluent(Vec<String>, Option<(&'static str, String)>),
    Apicurio(Vec<String>),
}

struct RegisteredSchema {
    kind: SchemaKind,
    content: Vec<u8>,
    /// The schemas that this one refers to, each with the name under which it does so.
    references: Vec<(String, SchemaAddress)>,
}

impl RegistryClient {
    /// Checks the files of the settings, without contacting the registry.
    pub fn new(settings: RegistrySettings) -> anyhow::Result<Self> {
        let client = Self {
            http: HttpClient::new(settings.ca.as_deref(), settings.proxy.clone()).context("schema_registry.ca")?,
            settings,
        };
        client.authorization()?;
        Ok(client)
    }

    /// One attempt to read a schema with all its references. The subject selects the registry context (namespace) of
    /// the id. The document is `None` if the registry does not have the id.
    pub async fn fetch(&self, id: SchemaId, subject: Option<&SchemaSubject>) -> RegistryAnswer {
        // The query is left out, because it may have a token.
        let location = &self.settings.url[..url::Position::AfterPath];
        let document = self.document(id, subject).await.map_err(|error| format!("{location}: {error:#}"))?;
        Ok(KnownSchema { document })
    }

    /// Registers a schema and returns its id. The inner error is the registry's reason to refuse it.
    pub async fn register(&self, subject: &str, kind: &str, schema: &str) -> anyhow::Result<Result<u32, String>> {
        let body = serde_json::json!({ "schemaType": kind, "schema": schema }).to_string();
        let request =
            self.request(&join(&self.settings.url, &path(["subjects", subject, "versions"]), None)?)?.method("POST");
        let request = request.header("content-type", "application/vnd.schemaregistry.v1+json").body(body.into())?;

        let response = self.http.send(request, REQUEST_TIMEOUT, OBJECT_BYTES_MAX).await?;
        let answer: Value = serde_json::from_slice(response.body()).unwrap_or_default();
        match response.status() {
            StatusCode::OK => Ok(Ok(answer["id"].as_u64().context("the answer has no id")?.try_into()?)),
            StatusCode::CONFLICT | StatusCode::UNPROCESSABLE_ENTITY => Ok(Err(plain(&answer["message"]))),
            status => bail!("HTTP {status}; check the settings of schema_registry"),
        }
    }

    fn request(&self, url: &Url) -> anyhow::Result<hyper::http::request::Builder> {
        let authorization = self.authorization()?;
        let mut request = Request::get(url.as_str());
        if let Some(credentials) = authorization {
            request = request.header(AUTHORIZATION, credentials);
        }
        Ok(request)
    }

    async fn document(&self, id: SchemaId, subject: Option<&SchemaSubject>) -> anyhow::Result<Option<SchemaDocument>> {
        let by_number = |query| SchemaAddress::Confluent(path(["schemas", "ids", &id.to_string()]), query);
        let address = match id {
            // Confluent's ids are 32-bit signed integers, so a larger one cannot exist.
            SchemaId::Number(number) if i32::try_from(number).is_err() => return Ok(None),
            SchemaId::Number(_) => by_number(subject.map(|subject| ("subject", subject.to_string()))),
            SchemaId::Guid(_) => SchemaAddress::Confluent(path(["schemas", "guids", &id.to_string()]), None),
            SchemaId::Global(number) => SchemaAddress::Apicurio(path(["ids", "globalIds", &number.to_string()])),
        };

        let mut found = self.schema(&address).await?;
        let has_subject = matches!(address, SchemaAddress::Confluent(_, Some(_)));
        if found.is_none() && has_subject {
            // Retry without the subject: producers may name subjects after the record type, and not every registry
            // falls back by itself.
            found = self.schema(&by_number(None)).await?;
        }
        let Some(RegisteredSchema { kind, content, references }) = found else { return Ok(None) };

        let mut document = SchemaDocument { kind, content, references: Vec::new() };
        self.add_references(references, &mut Vec::new(), &mut document).await?;
        Ok(Some(document))
    }

    /// Fetches references recursively, and adds each to `document` after its own dependencies.
    async fn add_references(
        &self,
        references: Vec<(String, SchemaAddress)>,
        visited: &mut Vec<(String, SchemaAddress)>,
        document: &mut SchemaDocument,
    ) -> anyhow::Result<()> {
        for reference in references {
            if visited.contains(&reference) {
                continue;
            }
            visited.push(reference.clone());
            let (name, address) = reference;
            let bytes: usize = document.references.iter().map(|(_, content)| content.len()).sum();
            ensure!(
                visited.len() <= SCHEMA_REFERENCES_MAX && bytes <= OBJECT_BYTES_MAX,
                "the schema has more than {SCHEMA_REFERENCES_MAX} references or {OBJECT_BYTES_MAX} bytes"
            );

            let found = self.schema(&address).await.and_then(|found| found.context("not found"));
            let found = found.with_context(|| format!("reference `{name}`"))?;
            Box::pin(self.add_references(found.references, visited, document)).await?;
            document.references.push((name, found.content));
        }
        Ok(())
    }

    async fn schema(&self, address: &SchemaAddress) -> anyhow::Result<Option<RegisteredSchema>> {
        match address {
            SchemaAddress::Confluent(segments, query) => self.confluent(segments, query.as_ref()).await,
            SchemaAddress::Apicurio(segments) => self.apicurio(segments).await,
        }
    }

    async fn confluent(
        &self,
        segments: &[String],
        query: Option<&(&str, String)>,
    ) -> anyhow::Result<Option<RegisteredSchema>> {
        let is_not_found = |error: &Value| error["error_code"] == SCHEMA_NOT_FOUND;
        let Some(body) = self.get(&join(&self.settings.url, segments, query)?, is_not_found).await? else {
            return Ok(None);
        };

        let json: Value = serde_json::from_slice(&body).unwrap_or_default();
        let text = json["schema"].as_str().context("the answer is not a schema; check the path of the URL")?;
        let (kind, descriptor) = match json["schemaType"].as_str() {
            None | Some("AVRO") => (SchemaKind::Avro, None),
            // Confluent's clients register descriptors in base64, and some registries return them unchanged.
            Some("PROTOBUF") => (SchemaKind::Protobuf, BASE64_STANDARD.decode(text).ok()),
            Some(_) => (SchemaKind::Other, None),
        };

        let context = self.context(&json, segments, query).await?;
        let references = references(&json["references"], |reference| {
            let subject = plain(&reference["subject"]);
            let subject = if context_of(&subject).is_some() { subject } else { format!("{context}{subject}") };
            // A schema stays in use after its references were soft-deleted.
            let query = ("deleted", "true".to_owned());
            SchemaAddress::Confluent(
                path(["subjects", &subject, "versions", &plain(&reference["version"])]),
                Some(query),
            )
        });
        Ok(Some(RegisteredSchema { kind, content: descriptor.unwrap_or_else(|| text.into()), references }))
    }

    /// The prefix of the context in which `schema` lies; empty for the default context. `segments` and `query` are
    /// those of the request that returned the schema.
    async fn context(
        &self,
        schema: &Value,
        segments: &[String],
        query: Option<&(&str, String)>,
    ) -> anyhow::Result<String> {
        let has_references = schema["references"].as_array().is_some_and(|list| !list.is_empty());
        let was_requested_with_subject = matches!(query, Some(("subject", _)));
        let subject = if was_requested_with_subject && has_references && schema["subject"].is_null() {
            // Older registries do not name the subject in their answer, so it is taken from the schema's first listed
            // version. Any 404 is accepted, and results in the default context.
            let url = join(&self.settings.url, &[segments, &path(["versions"])].concat(), query)?;
            let listed = self.get(&url, |_| true).await?.unwrap_or_default();
            let versions: Value = serde_json::from_slice(&listed).unwrap_or_default();
            plain(&versions[0]["subject"])
        } else {
            plain(&schema["subject"])
        };
        Ok(context_of(&subject).unwrap_or_default().to_owned())
    }

    async fn apicurio(&self, segments: &[String]) -> anyhow::Result<Option<RegisteredSchema>> {
        // Only Apicurio has global ids, and is recognized by the path of its Confluent-compatible API.
        let Some((root, _)) = self.settings.url.as_str().split_once("/apis/ccompat/") else { return Ok(None) };
        let base = Url::parse(&format!("{root}/apis/registry/v2"))?;
        let is_not_found = |error: &Value| {
            matches!(error["name"].as_str(), Some("ArtifactNotFoundException" | "VersionNotFoundException"))
        };
        let Some(body) = self.get(&join(&base, segments, None)?, is_not_found).await? else { return Ok(None) };

        let references_url = join(&base, &[segments, &path(["references"])].concat(), None)?;
        // The schema exists, so any 404 for its references is an error.
        let listed = self.get(&references_url, |_| false).await?;
        let references = references(&serde_json::from_slice(&listed.unwrap_or_default())?, |reference| {
            let group = reference["groupId"].as_str().unwrap_or("default");
            let [artifact, version] = ["artifactId", "version"].map(|key| plain(&reference[key]));
            SchemaAddress::Apicurio(path(["groups", group, "artifacts", &artifact, "versions", &version]))
        });

        // This API returns only the content, so the kind of schema is inferred from it.
        let kind = match serde_json::from_slice::<Value>(&body) {
            // A JSON Schema.
            Ok(json) if json["type"] == "object" || json.get("$schema").is_some() => SchemaKind::Other,
            Ok(_) => SchemaKind::Avro,
            Err(_) => SchemaKind::Protobuf,
        };
        // A Protobuf descriptor may be in base64.
        let content = BASE64_STANDARD.decode(&body).unwrap_or_else(|_| body.to_vec());
        Ok(Some(RegisteredSchema { kind, content, references }))
    }

    /// Fetches a URL. Returns `None` for a 404 response whose JSON body satisfies `is_not_found`.
    async fn get(&self, url: &Url, is_not_found: fn(&Value) -> bool) -> anyhow::Result<Option<Bytes>> {
        let request = self.request(url)?.body(Bytes::new())?;
        // JSON may escape every character of the schema.
        let response = self.http.send(request, REQUEST_TIMEOUT, 2 * OBJECT_BYTES_MAX).await?;
        match response.status() {
            StatusCode::OK => Ok(Some(response.into_body())),
            StatusCode::NOT_FOUND if is_not_found(&serde_json::from_slice(response.body()).unwrap_or_default()) => {
                Ok(None)
            }
            status @ (StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN) => {
                bail!(
                    "HTTP {status}; check schema_registry.user and schema_registry.password_file, or schema_registry.token_file"
                )
            }
            status => bail!("HTTP {status} for {}", url.path()),
        }
    }

    fn authorization(&self) -> anyhow::Result<Option<String>> {
        let secret = |setting: &str, file: &Path| {
            ensure!(
                is_known_path(file),
                "schema_registry.{setting}: there is no such file; write a path, not the secret"
            );
            let text = featuregrid_base::text_file::read(file).with_context(|| format!("schema_registry.{setting}"))?;
            anyhow::Ok(text.trim_end_matches(['\r', '\n']).to_owned())
        };
        Ok(match &self.settings.login {
            None => None,
            Some(RegistryLogin::Bearer { token_file }) => Some(format!("Bearer {}", secret("token_file", token_file)?)),
            Some(RegistryLogin::Basic { user, password_file }) => {
                let login = format!("{user}:{}", secret("password_file", password_file)?);
                Some(format!("Basic {}", BASE64_STANDARD.encode(login)))
            }
        })
    }
}

fn join(base: &Url, segments: &[String], query: Option<&(&str, String)>) -> anyhow::Result<Url> {
    let mut url = base.clone();
    url.path_segments_mut().ok().context("the URL has no path")?.pop_if_empty().extend(segments);
    if let Some((name, value)) = query {
        url.query_pairs_mut().append_pair(name, value);
    }
    Ok(url)
}

/// The `:.staging:` of the subject `:.staging:orders-value`.
fn context_of(subject: &str) -> Option<&str> {
    let (_context_name, unqualified) = subject.strip_prefix(":.")?.split_once(':')?;
    subject.strip_suffix(unqualified)
}

fn path<const N: usize>(segments: [&str; N]) -> Vec<String> {
    segments.map(str::to_owned).into()
}

/// A text without its quotes, or a number.
fn plain(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

/// Parses a JSON list of references. `address` tells where the schema of one entry can be fetched.
fn references(list: &Value, address: impl Fn(&Value) -> SchemaAddress) -> Vec<(String, SchemaAddress)> {
    list.as_array().into_iter().flatten().map(|reference| (plain(&reference["name"]), address(reference))).collect()
}

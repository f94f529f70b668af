//! Fetches the signing keys of JWT issuers. The latest keys are stored on disk, so that a node can start during an
//! outage of the issuer.

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, anyhow, ensure};
use bytes::Bytes;
use featuregrid_base::http_client::HttpClient;
use featuregrid_base::{clock, output_file, text_file};
use featuregrid_protocol::time::{Span, Timestamp};
use hyper::{Request, Uri, header};
use jsonwebtoken::jwk::Jwk;
use jsonwebtoken::{Algorithm, DecodingKey};
use parking_lot::{Mutex, RwLock};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::api_token::sha256;
use crate::rules::{KeySource, TrustedIssuer, trusted_url};

const REFRESH_AFTER: Span = Span::seconds(300);
/// How long fetched keys stay valid while the issuer is unreachable.
const USABLE_FOR: Span = Span::seconds(24 * 3600);
/// The minimum time between fetches. Any caller can trigger one by presenting an unknown key id.
const FETCH_INTERVAL_MIN: Duration = Duration::from_secs(10);
const FETCH_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a call waits for a fetch.
const CALLER_WAIT: Duration = Duration::from_secs(1);
const REPLY_BYTES_MAX: usize = 1 << 20;
const DISCOVERY: &str = "/.well-known/openid-configuration";

/// The result of a fetch, and the content of a stored file.
#[derive(Serialize, Deserialize)]
struct FetchedKeys {
    issuer: String,
    fetched_micros: i64,
    keys: Vec<Value>,
}

pub(crate) struct KeySet {
    pub(crate) issuer: String,
    fetched: Timestamp,
    /// Each key as a JSON Web Key (JWK), and in parsed form.
    keys: Vec<(Value, DecodingKey)>,
}

impl KeySet {
    /// Selects the signing keys, and skips keys for encryption or of unknown types.
    fn of(fetched: FetchedKeys) -> Self {
        let signing = fetched.keys.into_iter().filter(|jwk| jwk.get("use").is_none_or(|usage| usage == "sig"));
        let keys = signing.filter_map(|jwk| {
            let key = DecodingKey::from_jwk(&Jwk::deserialize(&jwk).ok()?).ok()?;
            Some((jwk, key))
        });
        Self { issuer: fetched.issuer, fetched: Timestamp(fetched.fetched_micros), keys: keys.collect() }
    }

    pub(super) fn has(&self, id: &str) -> bool {
        self.keys.iter().any(|(jwk, _)| jwk["kid"] == id)
    }

    /// Whether the set was fetched before a JWT was issued or, if that time is unknown, before the current call.
    pub(super) fn precedes(&self, issued: Option<Timestamp>, now: Timestamp) -> bool {
        // The call may already have waited for a fetch, so count back by the longest such wait.
        let call_start = now - Span::seconds(CALLER_WAIT.as_secs() as i64);
        self.fetched < issued.unwrap_or(call_start)
    }

    /// The keys that may have signed a JWT. A key id or an algorithm is compared only if both sides state it.
    pub(super) fn matching(&self, id: Option<&str>, algorithm: Algorithm) -> impl Iterator<Item = &DecodingKey> {
        let fits = move |(jwk, key): &&(Value, DecodingKey)| {
            if key.family() != algorithm.family() {
                return false;
            }
            if let (Some(wanted_id), Some(key_id)) = (id, jwk["kid"].as_str())
                && wanted_id != key_id
            {
                return false;
            }
            jwk["alg"].as_str().is_none_or(|name| name.parse().ok() == Some(algorithm))
        };
        self.keys.iter().filter(fits).map(|(_, key)| key)
    }
}

pub(crate) struct KeyStore {
    /// Where keys are stored.
    folder: Option<PathBuf>,
    /// The folder with the pod's `token` and `ca.crt`.
    service_account: PathBuf,
    issuers: Mutex<Vec<Arc<IssuerKeys>>>,
}

impl KeyStore {
    pub(crate) fn new(folder: Option<PathBuf>, service_account: PathBuf) -> Self {
        Self { folder, service_account, issuers: Mutex::default() }
    }

    /// The keys of a source. On first use, they are loaded from the copy on disk, if there is one.
    pub(crate) fn of(&self, source: &KeySource) -> Arc<IssuerKeys> {
        let mut issuers = self.issuers.lock();
        if let Some(known) = issuers.iter().find(|known| known.source == *source) {
            return Arc::clone(known);
        }

        let file = self.copy_path(source);
        let stored = file.as_ref().and_then(|file| serde_json::from_slice(&std::fs::read(file).ok()?).ok());

        let keys = Arc::new(IssuerKeys {
            source: source.clone(),
            service_account: self.service_account.clone(),
            file,
            current: RwLock::new(stored.map(KeySet::of).map(Arc::new)),
            last_fetch: Arc::default(),
        });
        issuers.push(Arc::clone(&keys));
        keys
    }

    /// The path of the copy on disk, which is named after a hash of the keys' origin. Keys from a local file need no
    /// copy.
    fn copy_path(&self, source: &KeySource) -> Option<PathBuf> {
        let origin = match source {
            KeySource::Web { issuer, keys, .. } => format!("{issuer} {}", keys.clone().unwrap_or_default()),
            KeySource::Kubernetes => "kubernetes".to_owned(),
            KeySource::File { .. } => return None,
        };
        let name = format!("{}.json", hex::encode(&sha256(origin.as_bytes())[..8]));
        Some(self.folder.as_ref()?.join(name))
    }

    /// Drops the issuers that are no longer trusted, and starts the fetches that are due.
    pub(crate) fn maintain(&self, trusted: &[TrustedIssuer]) {
        self.issuers.lock().retain(|keys| trusted.iter().any(|issuer| issuer.source == keys.source));
        for issuer in trusted {
            let keys = self.of(&issuer.source);
            let is_old = keys.age().is_none_or(|age| age >= REFRESH_AFTER);
            // Keys from the copy on disk may be recent, but each process still fetches them at its start.
            let is_first_fetch = keys.last_fetch.try_lock().is_ok_and(|last| last.is_none());
            if is_old || is_first_fetch || matches!(issuer.source, KeySource::File { .. }) {
                keys.start_fetch();
            }
        }
    }
}

pub(crate) struct IssuerKeys {
    source: KeySource,
    service_account: PathBuf,
    /// The copy of the keys on disk.
    file: Option<PathBuf>,
    current: RwLock<Option<Arc<KeySet>>>,
    /// When the last fetch began. The lock is held while a fetch runs.
    last_fetch: Arc<tokio::sync::Mutex<Option<Instant>>>,
}

impl IssuerKeys {
    pub(crate) fn usable(&self, now: Timestamp) -> Option<Arc<KeySet>> {
        self.current.read().clone().filter(|keys| now - keys.fetched < USABLE_FOR)
    }

    pub(crate) fn age(&self) -> Option<Span> {
        Some(clock::wall() - self.current.read().as_ref()?.fetched)
    }

    /// Whether this may be the issuer `name` of an `iss` claim. For Kubernetes, the name is unknown until the keys are
    /// fetched.
    pub(crate) fn may_be(&self, name: &str) -> bool {
        match &self.source {
            KeySource::Web { issuer, .. } | KeySource::File { issuer, .. } => issuer == name,
            KeySource::Kubernetes => self.current.read().as_ref().is_none_or(|keys| keys.issuer == name),
        }
    }

    /// Fetches unless the last fetch is recent, and waits briefly.
    pub(crate) async fn refresh(self: &Arc<Self>) {
        self.start_fetch();
        // A running fetch holds the lock. After a timeout, the caller still lacks the key and refuses the call.
        let _ = tokio::time::timeout(CALLER_WAIT, self.last_fetch.lock()).await;
    }

    fn start_fetch(self: &Arc<Self>) {
        let Ok(mut last_fetch) = Arc::clone(&self.last_fetch).try_lock_owned() else { return };
        if last_fetch.is_some_and(|began| began.elapsed() < FETCH_INTERVAL_MIN) {
            return;
        }
        *last_fetch = Some(Instant::now());

        let keys = Arc::clone(self);
        #[expect(clippy::disallowed_methods, reason = "one request, which outlives the call that needs it")]
        tokio::spawn(async move {
            match keys.fetch().await {
                Ok(fetched) => drop(tokio::task::spawn_blocking(move || keys.replace(fetched)).await),
                Err(error) => tracing::warn!(error = format!("{error:#}"), "cannot fetch the keys of an issuer"),
            }
            // Releasing the lock wakes the callers that wait in `refresh`.
            drop(last_fetch);
        });
    }

    fn replace(&self, fetched: FetchedKeys) {
        let store = |path: &Path| {
            path.parent().map_or(Ok(()), std::fs::create_dir_all)?;
            output_file::write(path, |mut file| Ok(file.write_all(&serde_json::to_vec(&fetched)?)?))
        };
        if let Some(path) = self.file.as_deref()
            && let Err(error) = store(path)
        {
            tracing::warn!(error = format!("{error:#}"), "cannot store the keys of an issuer");
        }
        *self.current.write() = Some(Arc::new(KeySet::of(fetched)));
    }

    /// The number of keys that can verify a JWT, without storing them.
    pub(crate) async fn probe(&self) -> anyhow::Result<usize> {
        Ok(KeySet::of(self.fetch().await?).keys.len())
    }

    async fn fetch(&self) -> anyhow::Result<FetchedKeys> {
        let (issuer, mut set) = match &self.source {
            KeySource::File { issuer, path } => {
                let set = serde_json::from_str(&text_file::read(path)?).with_context(|| path.display().to_string())?;
                (issuer.clone(), set)
            }
            KeySource::Web { issuer, keys, ca, proxy } => {
                let client = HttpClient::new(ca.as_deref(), proxy.as_deref().cloned())?;
                let url = match keys {
                    Some(url) => url.clone(),
                    None => discover(&client, issuer).await?,
                };
                (issuer.clone(), get(&client, url, None).await?)
            }
            KeySource::Kubernetes => self.fetch_from_kubernetes().await.context("`kubernetes: true`")?,
        };

        let Some(Value::Array(keys)) = set.get_mut("keys").map(Value::take) else {
            anyhow::bail!("{issuer}: this is not a JWKS; it has no `keys` list");
        };
        Ok(FetchedKeys { issuer, fetched_micros: clock::wall().0, keys })
    }

    /// Fetches the issuer's name and keys from the API server. The discovered URL of the keys is ignored, because it
    /// may be a public one that pods cannot reach.
    async fn fetch_from_kubernetes(&self) -> anyhow::Result<(String, Value)> {
        let variable = |name| std::env::var(name).map_err(|_| anyhow!("{name} is not set; the node must run in a pod"));
        let host = variable("KUBERNETES_SERVICE_HOST")?;
        let host = if host.contains(':') { format!("[{host}]") } else { host };
        let server = format!("https://{host}:{}", variable("KUBERNETES_SERVICE_PORT")?);
        let client = HttpClient::new(Some(&self.service_account.join("ca.crt")), None)?;
        let token = text_file::read(&self.service_account.join("token"))?;

        let document = get(&client, format!("{server}{DISCOVERY}").parse()?, Some(token.trim())).await?;
        let issuer = document["issuer"].as_str().context("the API server names no issuer")?;
        Ok((issuer.to_owned(), get(&client, format!("{server}/openid/v1/jwks").parse()?, Some(token.trim())).await?))
    }
}

/// The URL of the keys, by OpenID Connect Discovery.
async fn discover(client: &HttpClient, issuer: &str) -> anyhow::Result<Uri> {
    let document = get(client, format!("{}{DISCOVERY}", issuer.trim_end_matches('/')).parse()?, None).await?;
    let named = document["issuer"].as_str().unwrap_or_default();
    ensure!(named == issuer, "{issuer} identifies itself as `{named:.200}`; write that as `issuer`, or set `keys`");
    trusted_url(document["jwks_uri"].as_str().unwrap_or_default()).map_err(|why| anyhow!("{issuer}: jwks_uri: {why}"))
}

async fn get(client: &HttpClient, url: Uri, token: Option<&str>) -> anyhow::Result<Value> {
    let mut request = Request::get(&url);
    if let Some(token) = token {
        request = request.header(header::AUTHORIZATION, format!("Bearer {token}"));
    }

    let exchange = async {
        let reply = client.send(request.body(Bytes::new())?, FETCH_TIMEOUT, REPLY_BYTES_MAX).await?;
        ensure!(reply.status().is_success(), "HTTP {}", reply.status());
        serde_json::from_slice(reply.body()).context("the response is not JSON")
    };
    exchange.await.with_context(|| url.to_string())
}

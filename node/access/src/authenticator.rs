//! Turns the credential of a call into an identity. Results are cached, so that later calls skip the signature check.

use std::collections::HashMap;
use std::sync::Arc;

use featuregrid_base::clock;
use featuregrid_protocol::time::Timestamp;
use hyper::header::HeaderValue;
use parking_lot::RwLock;
use tokio::sync::Semaphore;
use tokio_rustls::rustls::pki_types::CertificateDer;
use webpki::EndEntityCert;

use crate::api_token::{self, Sha256Digest, sha256};
use crate::identity::{ANONYMOUS, CallerIdentity};
use crate::jwt::{IssuerKeys, KeySet, KeyStore, PresentedJwt, caller_of};
use crate::rules::{AccessRules, GrantSubject, TrustedIssuer, has_claim};

const CACHE_ENTRIES_MAX: usize = 10_000;
const NEVER: Timestamp = Timestamp(i64::MAX);

pub(crate) enum CallerCredential {
    /// The port is open and needs no credential.
    Needless,
    Missing,
    /// The header `Authorization`.
    Header(HeaderValue),
    /// A chain that TLS has verified.
    Certificates(Arc<Vec<CertificateDer<'static>>>),
}

pub(crate) struct BadCredential {
    /// The reason, which is logged but never sent to the caller.
    pub(crate) reason: String,
    /// Set if newer keys could accept the credential: the issuer's key cache, which `identify` then refreshes.
    keys: Option<Arc<IssuerKeys>>,
    /// Whether the credential may be valid, but this node lacks the keys to verify it.
    pub(crate) is_undecided: bool,
}

impl<T: Into<String>> From<T> for BadCredential {
    fn from(reason: T) -> Self {
        Self { reason: reason.into(), keys: None, is_undecided: false }
    }
}

type Identified = Result<Arc<CallerIdentity>, BadCredential>;

/// An identity, with all that it depends on.
struct CachedIdentity {
    identity: Arc<CallerIdentity>,
    rules: Arc<AccessRules>,
    /// For a JWT: the issuer, and the key set that verified the signature.
    keys: Option<(Arc<IssuerKeys>, Arc<KeySet>)>,
    /// When the credential expires.
    end: Timestamp,
}

impl CachedIdentity {
    /// Whether the credential is unexpired, and neither the rules nor the issuer's keys have been replaced since.
    fn holds(&self, rules: &Arc<AccessRules>, now: Timestamp) -> bool {
        if now >= self.end || !Arc::ptr_eq(&self.rules, rules) {
            return false;
        }
        let Some((issuer, used_keys)) = &self.keys else { return true };
        issuer.usable(now).is_some_and(|current_keys| Arc::ptr_eq(&current_keys, used_keys))
    }
}

pub(crate) struct CallerAuthenticator {
    pub(crate) keys: KeyStore,
    /// The key is whether the credential is a certificate, and its hash. Certificates are public, so a header with the
    /// same bytes must not match a certificate's entry.
    cache: RwLock<HashMap<(bool, Sha256Digest), CachedIdentity>>,
    /// Limits concurrent verifications, so that forged signatures can occupy at most half of the cores.
    verifiers: Semaphore,
}

impl CallerAuthenticator {
    pub(crate) fn new(keys: KeyStore) -> Self {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        Self { keys, cache: RwLock::default(), verifiers: Semaphore::new((cores / 2).max(1)) }
    }

    /// Identifies a caller. If newer keys of the issuer could accept its JWT, waits briefly for them and tries again.
    pub(crate) async fn identify(&self, rules: &Arc<AccessRules>, credential: &CallerCredential) -> Identified {
        if let Some(identity) = self.cached(rules, credential) {
            return Ok(identity);
        }

        let verify = async || {
            let _permit = self.verifiers.acquire().await;
            self.identify_now(rules, credential)
        };
        match verify().await {
            Err(BadCredential { keys: Some(keys), .. }) => {
                keys.refresh().await;
                verify().await
            }
            identified => identified,
        }
    }

    /// Identifies a caller with the keys that the node already has, without waiting.
    pub(crate) fn identify_now(&self, rules: &Arc<AccessRules>, credential: &CallerCredential) -> Identified {
        if let Some(identity) = self.cached(rules, credential) {
            return Ok(identity);
        }

        let now = clock::wall();
        let entry = match credential {
            CallerCredential::Header(header) => self.of_header(rules, header, now)?,
            CallerCredential::Certificates(chain) => of_certificate(rules, chain)?,
            _ => return Err("the call has no credential".into()),
        };

        let identity = Arc::clone(&entry.identity);
        let mut cache = self.cache.write();
        if cache.len() >= CACHE_ENTRIES_MAX {
            cache.clear();
        }
        if let Some(key) = cache_key(credential) {
            cache.insert(key, entry);
        }
        Ok(identity)
    }

    /// Drops the entries that no longer hold, and with them old rules and keys.
    pub(crate) fn sweep(&self, rules: &Arc<AccessRules>) {
        let now = clock::wall();
        self.cache.write().retain(|_, entry| entry.holds(rules, now));
    }

    fn cached(&self, rules: &Arc<AccessRules>, credential: &CallerCredential) -> Option<Arc<CallerIdentity>> {
        if matches!(credential, CallerCredential::Needless) {
            return Some(Arc::clone(&ANONYMOUS));
        }
        let key = cache_key(credential)?;
        self.cache
            .read()
            .get(&key)
            .filter(|entry| entry.holds(rules, clock::wall()))
            .map(|entry| Arc::clone(&entry.identity))
    }

    fn of_header(
        &self,
        rules: &Arc<AccessRules>,
        header: &HeaderValue,
        now: Timestamp,
    ) -> Result<CachedIdentity, BadCredential> {
        let token = match header.to_str().ok().and_then(|text| text.split_once(' ')) {
            Some((scheme, token)) if scheme.eq_ignore_ascii_case("bearer") => token.trim(),
            _ => return Err("the Authorization header is not a bearer token".into()),
        };
        if !token.starts_with(api_token::PREFIX) {
            return self.of_jwt(rules, &PresentedJwt::parse(token)?, now);
        }

        let known = rules.tokens.get(&sha256(token.as_bytes())).ok_or("the call has an unknown API token")?;
        let end = match &known.end {
            // `until` is the expiry as written in the access file.
            Some((end, until)) if now >= *end => {
                return Err(format!("token `{}` expired on {until}", known.name).into());
            }
            Some((end, _)) => *end,
            None => NEVER,
        };
        let is_subject = |subject: &_| matches!(subject, GrantSubject::Token(name) if *name == known.name);
        let identity = CallerIdentity::new(&format!("token:{}", known.name), rules, is_subject);
        Ok(CachedIdentity { identity, rules: Arc::clone(rules), keys: None, end })
    }

    /// Identifies the caller of a JWT. The access file may list one issuer several times, with different audiences, and
    /// the first entry that accepts the JWT is used.
    fn of_jwt(
        &self,
        rules: &Arc<AccessRules>,
        jwt: &PresentedJwt<'_>,
        now: Timestamp,
    ) -> Result<CachedIdentity, BadCredential> {
        // The error to return if no entry accepts the JWT. A failed verification takes precedence over missing keys.
        let mut rejection = None;
        for trusted in &rules.issuers {
            let key_cache = self.keys.of(&trusted.source);
            // Skip the entries of other issuers.
            if !key_cache.may_be(&jwt.issuer) {
                continue;
            }
            let Some(set) = key_cache.usable(now) else {
                let reason = format!("the issuer `{}` has not supplied its keys", trusted.name);
                rejection.get_or_insert(BadCredential { reason, keys: Some(key_cache), is_undecided: true });
                continue;
            };

            match jwt.verify(&set, trusted) {
                Ok((claims, end)) => {
                    let identity = CallerIdentity::new(&identity_name(trusted, &claims), rules, |subject| {
                        matches!(subject, GrantSubject::Claim { issuer, claim, value }
                            if *issuer == trusted.name && has_claim(&claims, claim, value))
                    });
                    return Ok(CachedIdentity {
                        identity,
                        rules: Arc::clone(rules),
                        keys: Some((key_cache, set)),
                        end,
                    });
                }
                Err(why) => {
                    // `blames_keys` means that no known key verifies the signature, so newer keys might.
                    rejection = Some(BadCredential {
                        reason: why.reason,
                        keys: why.blames_keys.then_some(key_cache),
                        is_undecided: why.blames_keys && jwt.may_be_newer_than(&set, now),
                    })
                }
            }
        }
        Err(rejection.unwrap_or_else(|| format!("the JWT has the unknown issuer `{:.200}`", jwt.issuer).into()))
    }
}

fn identity_name(trusted: &TrustedIssuer, claims: &serde_json::Value) -> String {
    let caller = caller_of(claims).unwrap_or_else(|| {
        trusted.nameless_warning.call_once(|| {
            let advice =
                "they share their limits and their name in the audit log; configure the issuer to add one of these \
                 claims";
            tracing::warn!(issuer = trusted.name, advice, "JWTs without `sub`, `client_id` or `azp` are treated as one identity");
        });
        "sub=".to_owned()
    });
    format!("{}:{caller}", trusted.name)
}

fn cache_key(credential: &CallerCredential) -> Option<(bool, Sha256Digest)> {
    match credential {
        CallerCredential::Header(header) => Some((false, sha256(header.as_bytes()))),
        CallerCredential::Certificates(chain) => Some((true, sha256(chain.first()?))),
        CallerCredential::Needless | CallerCredential::Missing => None,
    }
}

/// Identifies the caller of a certificate. The identity has the grants of all DNS names, and is named after the first
/// name that has a grant.
fn of_certificate(rules: &Arc<AccessRules>, chain: &[CertificateDer<'_>]) -> Result<CachedIdentity, BadCredential> {
    let leaf = chain.first().and_then(|leaf| EndEntityCert::try_from(leaf).ok());
    let names: Vec<String> = leaf.iter().flat_map(|leaf| leaf.valid_dns_names()).map(str::to_lowercase).collect();
    let is_named =
        |subject: &GrantSubject, name: &String| matches!(subject, GrantSubject::Certificate(host) if host == name);
    let granted = names.iter().find(|name| rules.grants.iter().any(|grant| is_named(&grant.subject, name)));
    let name = granted.or(names.first()).ok_or("the certificate has no DNS name among its alternative names")?;

    let is_subject = |subject: &_| names.iter().any(|name| is_named(subject, name));
    let identity = CallerIdentity::new(&format!("certificate:{name}"), rules, is_subject);
    Ok(CachedIdentity { identity, rules: Arc::clone(rules), keys: None, end: NEVER })
}

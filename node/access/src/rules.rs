//! The content of the access file, and which grants apply to a caller. `parse` reads the file.
//!
//! A grant assigns roles to a subject: an API token, a certificate or a JWT claim. The grant's `only` restricts it to
//! some objects of the definitions, which are listed by name or by owning team.

mod parse;
#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Once};

use featuregrid_base::http_client::HttpProxy;
use featuregrid_base::text_file;
use featuregrid_protocol::client::is_loopback;
use featuregrid_protocol::diagnostics::location::LocatedText;
use featuregrid_protocol::diagnostics::suggest;
use featuregrid_protocol::plan::{ObjectKind, ObjectScope, PlaceScope, Plan};
use featuregrid_protocol::time::Timestamp;
use hyper::Uri;
use serde_json::Value;

use crate::api_token::Sha256Digest;
use crate::calls::ClientApi;
use crate::limits::GrantLimits;
use crate::roles::RoleSet;

#[derive(Debug, Default)]
pub struct AccessRules {
    pub(crate) issuers: Vec<TrustedIssuer>,
    pub(crate) tokens: HashMap<Sha256Digest, KnownToken>,
    pub(crate) grants: Vec<AccessGrant>,
    /// The ports that need no credential.
    pub(crate) open: Vec<ClientApi>,
    /// The names that any grant lists under `only`.
    pub(crate) names: Vec<GrantedName>,
    path: PathBuf,
}

#[derive(Debug)]
pub(crate) struct GrantedName {
    /// The kind of the named object, or `None` if the name is that of an owner.
    kind: Option<ObjectKind>,
    name: LocatedText,
}

#[derive(Debug)]
pub(crate) struct TrustedIssuer {
    pub(crate) name: String,
    pub(crate) audience: String,
    /// The claim to check instead of `aud`.
    pub(crate) audience_claim: Option<String>,
    pub(crate) source: KeySource,
    /// The warning about JWTs that name no caller.
    pub(crate) nameless_warning: Once,
}

/// Where the keys of an issuer come from. `issuer` is the claim `iss`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum KeySource {
    /// Without `keys`, their URL is discovered.
    Web {
        issuer: String,
        keys: Option<Uri>,
        ca: Option<PathBuf>,
        proxy: Option<Box<HttpProxy>>,
    },
    File {
        issuer: String,
        path: PathBuf,
    },
    Kubernetes,
}

#[derive(Clone, Debug)]
pub(crate) struct KnownToken {
    pub(crate) name: String,
    /// The time from which the token is refused, and the original text of `until`.
    pub(crate) end: Option<(Timestamp, String)>,
}

#[derive(Debug)]
pub(crate) struct AccessGrant {
    /// The subject as written in the access file.
    pub(crate) to: String,
    pub(crate) subject: GrantSubject,
    pub(crate) roles: RoleSet,
    /// The objects to which `only` restricts the grant.
    pub(crate) scope: Option<Arc<ObjectScope>>,
    /// The topics and paths under `only`.
    pub(crate) places: PlaceScope,
    pub(crate) limits: Option<GrantLimits>,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum GrantSubject {
    Token(String),
    /// A DNS name, in lower case.
    Certificate(String),
    Claim {
        issuer: String,
        claim: String,
        value: String,
    },
}

impl AccessRules {
    /// # Errors
    /// The first mistake in the file, with its line and column.
    pub fn read(path: &Path) -> anyhow::Result<Self> {
        Self::parse(path, &text_file::read(path)?)
    }

    /// Relative paths in `text` start at the folder of `path`.
    pub(crate) fn parse(path: &Path, text: &str) -> anyhow::Result<Self> {
        let rules = parse::rules(text, path.parent().unwrap_or(path)).map_err(|mistake| {
            anyhow::anyhow!("{}:{}:{}: {}", path.display(), mistake.at.line, mistake.at.column, mistake.value)
        })?;
        Ok(Self { path: path.to_owned(), ..rules })
    }

    /// A warning for each name under `only` that the definitions lack.
    #[must_use]
    pub fn unmatched_names(&self, plan: &Plan) -> Vec<String> {
        let mut warnings = Vec::new();
        for GrantedName { kind, name: LocatedText { at, value } } in &self.names {
            let known = match *kind {
                Some(kind) => plan.object_names(kind),
                None => Vec::from_iter(plan.metadata.owners()),
            };
            if known.contains(&value.as_str()) {
                continue;
            }

            let hint = suggest::closest(value, known).map(|near| format!("; did you mean `{near}`?"));
            let place = format!("{}:{}:{}", self.path.display(), at.line, at.column);
            let noun = kind.map_or("owner", ObjectKind::name);
            warnings.push(format!(
                "{place}: the definitions have no {noun} `{value}`, so this name grants nothing yet{}",
                hint.unwrap_or_default()
            ));
        }
        warnings
    }

    /// One line for each grant and each open port.
    #[must_use]
    pub fn describe(&self) -> Vec<[String; 2]> {
        let grants = self.grants.iter().map(|grant| {
            let roles = grant.roles.iter().map(|role| role.name()).collect::<Vec<_>>().join(", ");
            let only = grant
                .scope
                .as_ref()
                .map(|scope| format!(", only {}", describe_only(scope, &grant.places)))
                .unwrap_or_default();
            [grant.to.clone(), roles + &only + if grant.limits.is_some() { " (with limits)" } else { "" }]
        });
        grants
            .chain(self.open.iter().map(|api| ["everybody".to_owned(), format!("all of the port {}", api.name())]))
            .collect()
    }
}

/// Whether the claim at a dotted path is `wanted`, or has it as an item or a key. For example, `{"realm": {"roles":
/// ["admin"]}}` has `admin` at the path `realm.roles`. The names of claims may have dots themselves, so the path is
/// first tried as one name, and then split at each dot.
pub(crate) fn has_claim(claims: &Value, path: &str, wanted: &str) -> bool {
    let is_wanted = |value: &Value| match value {
        // RFC 8693 separates scopes by spaces.
        Value::String(text) if ["scope", "scp"].contains(&path) => text.split(' ').any(|scope| scope == wanted),
        Value::String(text) => text == wanted,
        Value::Bool(flag) => wanted.parse() == Ok(*flag),
        Value::Number(number) => wanted.parse().is_ok_and(|wanted: serde_json::Number| wanted == *number),
        Value::Object(members) => {
            members.get(wanted).is_some_and(|member| !matches!(member, Value::Null | Value::Bool(false)))
        }
        Value::Null | Value::Array(_) => false,
    };
    match claims.get(path) {
        Some(Value::Array(values)) => values.iter().any(is_wanted),
        Some(value) => is_wanted(value),
        None => path.match_indices('.').any(|(at, _)| has_claim(&claims[&path[..at]], &path[at + 1..], wanted)),
    }
}

/// Parses a URL for keys, which must be HTTPS or loopback: an attacker who replaces keys in transit can sign JWTs.
pub(crate) fn trusted_url(text: &str) -> Result<Uri, String> {
    let url = text
        .parse::<Uri>()
        .ok()
        .filter(|url| url.authority().is_some_and(|authority| !authority.as_str().contains('@')));
    match url.as_ref().map(|url| (url, url.scheme_str())) {
        Some((url, Some("https"))) => Ok(url.clone()),
        Some((url, Some("http"))) if is_loopback(url) => Ok(url.clone()),
        Some((_, Some("http"))) => Err(format!("`{text}` is not encrypted; write https://, or use loopback")),
        _ => Err("this must be a valid URL without credentials; write https://HOST/PATH".to_owned()),
    }
}

/// The restrictions of a grant, for messages.
pub(crate) fn describe_only(objects: &ObjectScope, places: &PlaceScope) -> String {
    let mut parts = vec![objects.to_string(), places.to_string()];
    parts.retain(|part| !part.is_empty());
    parts.join(", ")
}

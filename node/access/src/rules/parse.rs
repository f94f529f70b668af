//! Parses the YAML of the access file. An error never quotes the offending line, where a token may have been pasted.
//!
//! The parsers use the helpers at the end of this file. `keys` splits a map with fixed keys into one optional node per
//! key, `named` reads a map of user-chosen names, and `items` reads a list. `scalar` and `optional` convert the text of
//! a node with a given function, and add the node's location to an error.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Once};
use std::time::Duration;

use featuregrid_base::http_client::HttpProxy;
use featuregrid_base::memory::parse_size;
use featuregrid_protocol::diagnostics::location::{LocatedText, TextLocation, YamlStyle};
use featuregrid_protocol::diagnostics::suggest;
use featuregrid_protocol::plan::{ObjectKind, ObjectScope, PlaceScope};
use featuregrid_protocol::time::{Span, Timestamp};
use featuregrid_protocol::yaml::{YamlFile, YamlNode, YamlProblem, YamlValue};

use super::{AccessGrant, AccessRules, GrantSubject, GrantedName, KeySource, KnownToken, TrustedIssuer, trusted_url};
use crate::api_token::{self, Sha256Digest};
use crate::calls::ClientApi;
use crate::limits::{GrantLimits, LimitRate};
use crate::roles::AccessRole;

/// A parsed value, or an error message with its location.
type Parsed<T> = Result<T, LocatedText>;

/// What a grant's `to` begins with, apart from the names of issuers.
const KINDS: [&str; 2] = ["token", "certificate"];

pub(super) fn rules(text: &str, folder: &Path) -> Parsed<AccessRules> {
    let file = YamlFile::parse(text.trim_start_matches('\u{feff}'));
    if let Some(problem) = file.problems.first() {
        return Err(mistake(problem.at, explain(&problem.value)));
    }
    let is_empty = |root: &&YamlNode| is_null(root) || matches!(&root.value, YamlValue::Map(map) if map.is_empty());
    let Some(root) = file.documents.first().filter(|root| !is_empty(root)) else {
        return Err(mistake(TextLocation { line: 1, column: 1 }, "the file is empty; write `grants`"));
    };

    let [issuers, tokens, grants, open] = keys(root, ["issuers", "tokens", "grants", "open"])?;
    let mut rules = AccessRules::default();
    for (name, node) in named(issuers)? {
        rules.issuers.push(parse_issuer(name, node, folder)?);
    }

    for (name, node) in named(tokens)? {
        let [hashes, until] = keys(node, ["sha256", "until"])?;
        let token = KnownToken { name: name.value.clone(), end: optional(until, end)? };
        for hash in items(Some(required(hashes, node, "sha256")?)) {
            if let Some(other) = rules.tokens.insert(scalar(hash, sha256)?, token.clone()) {
                return Err(mistake(hash.at, format!("token `{}` has the same hash; remove one", other.name)));
            }
        }
    }

    for node in items(grants) {
        let grant = parse_grant(node, &mut rules)?;
        rules.grants.push(grant);
    }

    for port in items(open) {
        rules.open.push(one_of(port, "port", &ClientApi::ALL, ClientApi::name)?);
    }
    Ok(rules)
}

/// Parses one grant, and appends the names under its `only` to `rules.names`.
fn parse_grant(node: &YamlNode, rules: &mut AccessRules) -> Parsed<AccessGrant> {
    let [to_node, roles_node, limits_node, _] = keys(node, ["to", "may", "limits", "only"])?;
    let to_node = required(to_node, node, "to")?;
    let to = scalar(to_node, |text| Ok(text.to_owned()))?;
    let subject = scalar(to_node, |text| parse_subject(text, rules))?;

    let role_nodes = items(Some(required(roles_node, node, "may")?));
    let roles = role_nodes
        .iter()
        .map(|role| one_of(role, "role", &AccessRole::ALL, AccessRole::name))
        .collect::<Parsed<_>>()?;
    let limits = limits_node.map(grant_limits).transpose()?.filter(|limits| *limits != GrantLimits::default());

    // `keys` treats null as missing, so read `only` directly: an empty `only` must not grant everything.
    let Some(only) = node.member("only") else {
        return Ok(AccessGrant { to, subject, roles, scope: None, places: PlaceScope::default(), limits });
    };
    let (scope, places) = parse_scope(only, &mut rules.names)?;
    Ok(AccessGrant { to, subject, roles, scope: Some(Arc::new(scope)), places, limits })
}

fn parse_issuer(name: &LocatedText, node: &YamlNode, folder: &Path) -> Parsed<TrustedIssuer> {
    if KINDS.contains(&&*name.value) {
        return Err(mistake(name.at, format!("`{}` is reserved in grants; rename the issuer", name.value)));
    }

    let [issuer_node, audience, audience_claim, keys_node, ca, proxy, kubernetes] =
        keys(node, ["issuer", "audience", "audience_claim", "keys", "ca", "proxy", "kubernetes"])?;
    let as_text = |text: &str| Ok(text.to_owned());
    let existing_file = |path: &str| -> Result<PathBuf, String> {
        let path = folder.join(path);
        std::fs::metadata(&path).map_err(|error| format!("{}: {error}", path.display()))?;
        Ok(path)
    };
    let as_bool = |text: &str| text.to_lowercase().parse().map_err(|_| "write true or false".to_owned());

    let source = if optional(kubernetes, as_bool)? == Some(true) {
        if let Some(other) = issuer_node.or(keys_node).or(ca).or(proxy) {
            return Err(mistake(other.at, "with `kubernetes: true`, the API server supplies this; remove it"));
        }
        KeySource::Kubernetes
    } else {
        let issuer_node = required(issuer_node, node, "issuer")?;
        // The setting `keys` is either a URL or a file path.
        let key_file = match keys_node {
            Some(keys_node) if !scalar(keys_node, as_text)?.contains("://") => Some(scalar(keys_node, existing_file)?),
            _ => None,
        };

        let issuer = scalar(issuer_node, as_text)?;
        // Without `keys`, the issuer is the URL for discovering them, so it must be HTTPS or loopback. With `keys`, any
        // name is accepted except a remote `http://` URL.
        if keys_node.is_none() || issuer.starts_with("http://") {
            scalar(issuer_node, trusted_url)?;
        }
        match key_file {
            Some(path) => KeySource::File { issuer, path },
            None => KeySource::Web {
                issuer,
                keys: optional(keys_node, trusted_url)?,
                ca: optional(ca, existing_file)?,
                proxy: optional(proxy, |url| Ok(Box::new(HttpProxy::parse(url)?)))?,
            },
        }
    };

    Ok(TrustedIssuer {
        name: name.value.clone(),
        audience: scalar(required(audience, node, "audience")?, as_text)?,
        audience_claim: optional(audience_claim, as_text)?.filter(|claim| claim != "aud"),
        source,
        nameless_warning: Once::new(),
    })
}

fn sha256(text: &str) -> Result<Sha256Digest, String> {
    let mut hash = Sha256Digest::default();
    hex::decode_to_slice(text, &mut hash).map_err(|_| match text.starts_with(api_token::PREFIX) {
        true => "this is the token, not its hash; create a new one with `featuregrid access token NAME`",
        false => "this is not a SHA-256 hash of 64 hex digits; `featuregrid access token NAME` prints one",
    })?;
    Ok(hash)
}

/// Parses `until` into the expiry time and its original text. A date without a time includes that whole day.
fn end(text: &str) -> Result<(Timestamp, String), String> {
    let after_day = Timestamp::parse(&format!("{text}T00:00:00Z")).map(|day| day + Span::seconds(86_400));
    let end = after_day.or_else(|_| Timestamp::parse(text));
    let end = end.map_err(|_| format!("`{text}` is not a date; write 2027-06-30, or 2027-06-30T12:00:00Z"))?;
    Ok((end, text.to_owned()))
}

fn parse_subject(to: &str, rules: &AccessRules) -> Result<GrantSubject, String> {
    let usage = || "write token:NAME, certificate:DNS_NAME or ISSUER:CLAIM=VALUE".to_owned();
    let (kind, name) = to.split_once(':').map(|(kind, name)| (kind.trim(), name.trim())).ok_or_else(usage)?;
    match kind {
        _ if name.is_empty() => Err(usage()),
        "token" if rules.tokens.values().any(|token| token.name == name) => Ok(GrantSubject::Token(name.to_owned())),
        "token" => Err(unknown("token", name, rules.tokens.values().map(|token| &*token.name))),
        "certificate" => Ok(GrantSubject::Certificate(name.to_lowercase())),
        _ if rules.issuers.iter().any(|issuer| issuer.name == kind) => {
            let parts = name.split_once('=').map(|(claim, value)| (claim.trim(), value.trim()));
            let (claim, value) =
                parts.filter(|(claim, value)| !claim.is_empty() && !value.is_empty()).ok_or_else(usage)?;
            Ok(GrantSubject::Claim { issuer: kind.to_owned(), claim: claim.to_owned(), value: value.to_owned() })
        }
        _ => Err(unknown("issuer", kind, rules.issuers.iter().map(|issuer| &*issuer.name).chain(KINDS))),
    }
}

/// Parses a grant's `only`, which restricts the grant to some objects and places. The names of objects are also appended to
/// `granted_names`, so that the node can warn about those that the definitions lack.
fn parse_scope(node: &YamlNode, granted_names: &mut Vec<GrantedName>) -> Parsed<(ObjectScope, PlaceScope)> {
    let empty = || mistake(node.at, "`only` is empty; write, for example, { owner: ads } or { views: [clicks] }");
    if node.entries().is_empty() {
        return Err(empty());
    }

    let [owners, views, services, sources, topics, paths] =
        keys(node, ["owner", "views", "services", "sources", "topics", "paths"])?;
    let mut names = |list, kind| {
        let name = |item: &YamlNode| {
            let value = scalar(item, |text| Ok(text.to_owned()))?;
            granted_names.push(GrantedName { kind, name: LocatedText { at: item.at, value: value.clone() } });
            Ok(value)
        };
        items(list).iter().map(name).collect::<Parsed<_>>()
    };
    let scope = ObjectScope {
        owners: names(owners, None)?,
        views: names(views, Some(ObjectKind::View))?,
        services: names(services, Some(ObjectKind::Service))?,
        sources: names(sources, Some(ObjectKind::Source))?,
    };
    let places = PlaceScope {
        topics: items(topics).iter().map(|item| scalar(item, topic_pattern)).collect::<Parsed<_>>()?,
        paths: items(paths).iter().map(|item| scalar(item, path_prefix)).collect::<Parsed<_>>()?,
    };
    if scope == ObjectScope::default() && places.is_empty() { Err(empty()) } else { Ok((scope, places)) }
}

fn topic_pattern(text: &str) -> Result<String, String> {
    let name = text.strip_suffix('*').unwrap_or(text);
    match name.chars().all(|c| c.is_ascii_alphanumeric() || "._-".contains(c)) {
        true => Ok(text.to_owned()),
        false => Err("this is not a topic; write its name, or a prefix followed by *".to_owned()),
    }
}

fn path_prefix(text: &str) -> Result<String, String> {
    let path = text.strip_suffix('/').unwrap_or(text);
    match path.contains(['*', '\\']) || path.split('/').any(|step| ["", ".", ".."].contains(&step)) {
        true => Err("write CONNECTION or CONNECTION/PATH, which includes everything below it".to_owned()),
        false => Ok(path.to_owned()),
    }
}

fn grant_limits(node: &YamlNode) -> Parsed<GrantLimits> {
    let [calls, running, bytes] = keys(node, ["calls", "at_once", "bytes"])?;
    let count = |text: &str| {
        text.parse().ok().filter(|count| *count > 0).ok_or_else(|| format!("`{text}` is not a whole number above 0"))
    };
    Ok(GrantLimits {
        calls: optional(calls, |text| rate(text, count))?,
        running: optional(running, count)?,
        bytes: optional(bytes, |text| rate(text, |size| Ok(parse_size(size)? as u64)))?,
    })
}

/// Parses a rate such as `100/s`.
fn rate(text: &str, amount: impl Fn(&str) -> Result<u64, String>) -> Result<LimitRate, String> {
    let (first, unit) = text.split_once('/').unwrap_or_default();
    let seconds = match unit.trim() {
        "s" => 1,
        "m" => 60,
        "h" => 3_600,
        "d" => 86_400,
        _ => return Err(format!("`{text}` is not a rate; write an amount and /s, /m, /h or /d")),
    };
    Ok(LimitRate { amount: amount(first.trim())?, period: Duration::from_secs(seconds) })
}

fn mistake(at: TextLocation, why: impl Into<String>) -> LocatedText {
    LocatedText { at, value: why.into() }
}

fn explain(problem: &YamlProblem) -> String {
    match problem {
        YamlProblem::Syntax(why) => format!("this is not valid YAML: {why}; check indentation and quotes up to here"),
        YamlProblem::FurtherDocument => "a second YAML document starts here; remove `---`".to_owned(),
        _ => "only plain maps, lists and values are supported; write the value out".to_owned(),
    }
}

fn unknown<'n>(what: &str, name: &str, known: impl Iterator<Item = &'n str>) -> String {
    if name.starts_with(api_token::PREFIX) {
        return format!("this is an API token, not the name of a {what}; remove it and create a new one");
    }
    let mut known: Vec<&str> = known.collect();
    known.sort_unstable();
    known.dedup();
    match suggest::closest(name, known.iter().copied()) {
        Some(near) => format!("there is no {what} `{name}`; did you mean `{near}`?"),
        None if known.is_empty() => format!("there is no {what} `{name}`; declare it under `{what}s`"),
        None => format!("there is no {what} `{name}`; available: {}", known.join(", ")),
    }
}

fn is_null(node: &YamlNode) -> bool {
    let YamlValue::Scalar(scalar) = &node.value else { return false };
    scalar.style == YamlStyle::Plain && ["", "~", "null"].contains(&&*scalar.text)
}

fn entries(node: &YamlNode) -> Parsed<&[(LocatedText, YamlNode)]> {
    let YamlValue::Map(entries) = &node.value else { return Err(mistake(node.at, "write a map: { KEY: VALUE }")) };
    for (at, (key, _)) in entries.iter().enumerate() {
        if entries[..at].iter().any(|(earlier, _)| earlier.value == key.value) {
            return Err(mistake(key.at, format!("`{}` is set twice; remove one", key.value)));
        }
    }
    Ok(entries)
}

/// The values of the `known` keys of a map. Any other key is an error, and null is treated as missing.
fn keys<'n, const N: usize>(node: &'n YamlNode, known: [&str; N]) -> Parsed<[Option<&'n YamlNode>; N]> {
    let entries = entries(node)?;
    if let Some((key, _)) = entries.iter().find(|(key, _)| !known.contains(&&*key.value)) {
        return Err(mistake(key.at, unknown("key", &key.value, known.into_iter())));
    }
    Ok(known.map(|name| entries.iter().find(|(key, value)| key.value == name && !is_null(value)).map(|entry| &entry.1)))
}

/// A map whose keys the user chooses.
fn named(node: Option<&YamlNode>) -> Parsed<&[(LocatedText, YamlNode)]> {
    let entries = node.map_or(Ok(&[][..]), entries)?;
    entries.iter().try_for_each(|(name, _)| api_token::check_name(&name.value).map_err(|why| mistake(name.at, why)))?;
    Ok(entries)
}

/// A single value counts as a list of one.
fn items(node: Option<&YamlNode>) -> &[YamlNode] {
    match node {
        Some(YamlNode { value: YamlValue::List(items), .. }) => items,
        Some(node) => std::slice::from_ref(node),
        None => &[],
    }
}

fn required<'n>(value: Option<&'n YamlNode>, map: &YamlNode, key: &str) -> Parsed<&'n YamlNode> {
    value.ok_or_else(|| mistake(map.at, format!("`{key}` is missing; add it")))
}

fn scalar<T>(node: &YamlNode, convert: impl Fn(&str) -> Result<T, String>) -> Parsed<T> {
    match &node.value {
        YamlValue::Scalar(value) if !value.text.trim().is_empty() => convert(value.text.trim()),
        _ => Err("write a single value".to_owned()),
    }
    .map_err(|why| mistake(node.at, why))
}

fn optional<T>(node: Option<&YamlNode>, convert: impl Fn(&str) -> Result<T, String>) -> Parsed<Option<T>> {
    let unless_token = |text: &str| match text.starts_with(api_token::PREFIX) {
        true => Err("this is an API token; remove it and create a new one".to_owned()),
        false => convert(text),
    };
    node.map(|node| scalar(node, unless_token)).transpose()
}

fn one_of<T: Copy>(node: &YamlNode, what: &str, all: &[T], name: fn(T) -> &'static str) -> Parsed<T> {
    let all = || all.iter().copied();
    scalar(node, |text| all().find(|option| name(*option) == text).ok_or_else(|| unknown(what, text, all().map(name))))
}

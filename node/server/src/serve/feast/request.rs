//! Parses the body of `/get-online-features` into the requested results and entities.
//!
//! A request may name views of several entities. Each view takes its join keys and request values from the columns of
//! the request. Unused columns are ignored, with one exception: if a requested view declares request values, a column
//! that is unknown to the definitions is rejected as a likely typo.

use std::collections::BTreeMap;
use std::sync::Arc;

use featuregrid_access::CallerIdentity;
use featuregrid_actors::joins::JoinedRead;
use featuregrid_protocol::key::FEAST_KEYLESS_COLUMN;
use featuregrid_protocol::request::{self, RawRequestColumn, RawRequestValue, TypedRequestColumns};

use featuregrid_protocol::limits::{FEAST_VALUES_MAX, KEY_PART_BYTES_MAX, READ_ENTITIES_MAX};
use featuregrid_protocol::plan::{Plan, ReadableView, ReadingVersion, ViewPlan};
use serde::Deserialize;
use serde_json::value::RawValue;

use super::error::FeastError;
use super::names::FeastNames;
use crate::joins::{ViewGroup, group_by_join_keys};
use crate::serve::name_cache::NameCache;

/// The body that Feast's clients send. Other fields are ignored.
#[derive(Deserialize)]
struct Body<'a, Features> {
    #[serde(borrow)]
    entities: BTreeMap<String, Vec<&'a RawValue>>,
    features: Option<Features>,
    #[serde(default)]
    feature_service: Option<String>,
    #[serde(default)]
    full_feature_names: bool,
}

/// A request, resolved against the definitions.
#[derive(Debug)]
pub(super) struct FeastQuery<'a> {
    /// The join keys that are used, each with its values as they were written.
    pub(super) entities: Vec<(&'a str, Vec<&'a str>)>,
    pub(super) rows: usize,
    pub(super) names: Arc<FeastNames>,
    /// The views to read, grouped by their join keys, with the encoded key of each row.
    pub(super) groups: Vec<ViewGroup>,
    pub(super) read: JoinedRead<'a>,
    /// The request values of [`JoinedRead::views`].
    pub(super) sent: Vec<TypedRequestColumns>,
    /// The request values that a feature needs, and that the request has no column for.
    pub(super) missing_request_values: Vec<String>,
}

fn parse_body<'a, Features: Deserialize<'a>>(bytes: &'a [u8]) -> Result<Body<'a, Features>, FeastError> {
    serde_json::from_slice(bytes).map_err(|error| {
        FeastError::bad_request(format!("this is not a request for online features: {error}; send {{\"entities\": {{join key: [values]}}, \"features\": [\"view:feature\"]}}"))
    })
}

pub(super) fn parse_query<'a>(
    plan: &'a Plan,
    caller: &CallerIdentity,
    cache: &NameCache<FeastNames>,
    bytes: &'a [u8],
) -> Result<FeastQuery<'a>, FeastError> {
    // The features stay unparsed, as part of the cache key. Only a cache miss parses them.
    let body = parse_body::<&RawValue>(bytes)?;
    let names = resolve_names(plan, caller, cache, &body, bytes)?;

    // Views without join keys need no entities, and then have one row.
    let rows = match body.entities.is_empty() && !names.resolved.has_join_keys {
        true => 1,
        false => rows(&body.entities, names.resolved.columns.len())?,
    };
    names.resolved.check_vectors(rows, super::reply::WIDTH).map_err(FeastError::bad_request)?;

    let read = names.resolved.read.bind(plan);
    let sent = request_values(plan, &read.views(), rows, &body.entities)?;

    // Encode the keys, and note which columns are used as join keys, because the reply repeats those columns.
    let mut used: Vec<&str> = Vec::new();
    let groups = group_by_join_keys(plan, read.direct.iter().cloned().zip(sent.iter().cloned()), |view, keys| {
        let new_keys: Vec<_> = keys.iter().filter(|key| !used.contains(key)).copied().collect();
        used.extend(new_keys);
        encode(plan, view, keys, &body.entities, rows)
    })?;

    let written = |name: &str| body.entities.get(name).map(|column| column.iter().map(|value| value.get()).collect());
    let entities = used.into_iter().filter_map(|name| Some((name, written(name)?))).collect();
    let missing = names.resolved.missing_request_values(|name| !body.entities.contains_key(name));
    let missing_request_values = missing.into_iter().map(str::to_owned).collect();
    Ok(FeastQuery { entities, rows, names, groups, read, sent, missing_request_values })
}

/// Resolves the requested features or service, from the cache if possible. `bytes` is the text of `body`.
fn resolve_names(
    plan: &Plan,
    caller: &CallerIdentity,
    cache: &NameCache<FeastNames>,
    body: &Body<'_, &RawValue>,
    bytes: &[u8],
) -> Result<Arc<FeastNames>, FeastError> {
    let features_json = body.features.map_or("", RawValue::get);
    let service = body.feature_service.as_deref().unwrap_or_default();
    // The flag also separates the features from the service, because JSON contains no byte 0 or 1.
    let cache_key = [features_json.as_bytes(), &[body.full_feature_names.into()], service.as_bytes()].concat();
    cache.get(plan, caller, &cache_key, || {
        let features = parse_body::<Vec<String>>(bytes)?.features.unwrap_or_default();
        FeastNames::new(plan, caller, service, &features, body.full_feature_names)
    })
}

/// The number of rows, which must be the same in all columns.
fn rows(entities: &BTreeMap<String, Vec<&RawValue>>, features: usize) -> Result<usize, FeastError> {
    let mut columns = entities.iter().map(|(name, values)| (name, values.len()));
    let Some((first, rows)) = columns.next() else {
        return Err(FeastError::bad_request("entities is empty; send the values of each join key"));
    };
    if let Some((other, ragged)) = columns.find(|(_, count)| *count != rows) {
        let message =
            format!("entities: `{first}` has {rows} values and `{other}` has {ragged}; send the same number for each");
        return Err(FeastError::bad_request(message));
    }

    if rows == 0 {
        return Err(FeastError::bad_request(format!("entities: `{first}` has no values")));
    }
    if rows > READ_ENTITIES_MAX {
        let message = format!("the request has {rows} entities; the limit is {READ_ENTITIES_MAX}: split it");
        return Err(FeastError::bad_request(message));
    }
    if rows * features > FEAST_VALUES_MAX {
        let message = format!(
            "the reply would have {rows} entities x {features} features; the limit is {FEAST_VALUES_MAX} values: split the request"
        );
        return Err(FeastError::bad_request(message));
    }
    Ok(rows)
}

/// The request values of each view.
fn request_values(
    plan: &Plan,
    views: &[usize],
    rows: usize,
    entities: &BTreeMap<String, Vec<&RawValue>>,
) -> Result<Vec<TypedRequestColumns>, FeastError> {
    let declares = |view: ReadableView<'_>, name: &str| view.request().iter().any(|value| value.name == name);
    let is_keyed = |view: ReadableView<'_>, name: &str| view.join_keys().contains(&name);
    let requested_views = || views.iter().map(|view| plan.reads().readable(*view));

    // `FEAST_KEYLESS_COLUMN` is the dummy key that Feast sends for views without join keys.
    let is_likely_typo = |name: &str| {
        name != FEAST_KEYLESS_COLUMN
            && requested_views().any(|view| !view.request().is_empty())
            && !plan.reads().readable_views().any(|view| declares(view, name) || is_keyed(view, name))
    };

    let mut columns = Vec::new();
    for (name, values) in entities {
        if let Some(declaring) = requested_views().find(|view| declares(*view, name)) {
            request::check_count(columns.len() + 1, rows)
                .map_err(|refused| FeastError::bad_request(refused.to_string()))?;
            // A join key is a text, even if JSON has it as a number.
            let is_key = requested_views().any(|view| is_keyed(view, name));
            let raw = |value| match RawRequestValue::of_json(value) {
                value if !is_key => value,
                key => match request::of_key(plan, declaring, name, key) {
                    RawRequestValue::Number(digits) => RawRequestValue::Text(digits),
                    other => other,
                },
            };
            let values = values.iter().copied().map(raw).collect();
            columns.push(RawRequestColumn { name, values });
        } else if is_likely_typo(name) {
            let known: Vec<&str> =
                requested_views().flat_map(ReadableView::request).map(|value| value.name.as_str()).collect();
            let message = format!("entities: `{name}` is not a join key or request value; available");
            return Err(FeastError::bad_request(format!("{message}: {}", known.join(", "))));
        }
    }
    request::values(plan, views, rows, &columns).map_err(|refused| FeastError::bad_request(refused.to_string()))
}

/// Encodes the key of each row from the columns named `keys`.
fn encode(
    plan: &Plan,
    view: &ViewPlan,
    keys: &[&str],
    entities: &BTreeMap<String, Vec<&RawValue>>,
    rows: usize,
) -> Result<Vec<Arc<[u8]>>, FeastError> {
    let mut columns = Vec::new();
    for name in keys {
        let Some(column) = entities.get(*name) else {
            let given: Vec<&str> = entities.keys().map(String::as_str).collect();
            let view = &view.name;
            let keys = keys.join(", ");
            let given = given.join(", ");
            let message = format!(
                "entities: `{name}` is missing; `{view}` has the join keys {keys}, and the request has {given}"
            );
            return Err(FeastError::bad_request(message));
        };
        columns.push(
            column
                .iter()
                .enumerate()
                .map(|(row, value)| part(name, row, value, plan.source_of(view).reading))
                .collect::<Result<Vec<_>, _>>()?,
        );
    }
    Ok(plan.key_encoder().encode_read_keys(view, &columns, rows))
}

/// The text of one join key, or `None` for null. A number is formatted by the source's rules (`reading`), so that it
/// matches the keys of events.
fn part(name: &str, row: usize, value: &RawValue, reading: ReadingVersion) -> Result<Option<String>, FeastError> {
    let written = value.get();
    // The first byte of a JSON value determines its type.
    let text = match written.as_bytes().first() {
        Some(b'n') => return Ok(None),
        Some(b'"') => serde_json::from_str(written).ok(),
        Some(b'-' | b'0'..=b'9') => Some(reading.number_key(written).into_owned()),
        _ => None,
    };
    let Some(text) = text else {
        let written: String = written.chars().take(40).collect();
        return Err(FeastError::bad_request(format!(
            "entities: `{name}` of row {row} is {written}; a key must be a string, a number or null"
        )));
    };
    if text.len() > KEY_PART_BYTES_MAX {
        let message = format!("entities: `{name}` of row {row} is longer than {KEY_PART_BYTES_MAX} bytes");
        return Err(FeastError::bad_request(message));
    }
    Ok(Some(text))
}

#[cfg(test)]
mod tests;

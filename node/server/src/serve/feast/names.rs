//! Resolves the features of a request, and encodes their names for its reply.

use axum::http::{HeaderValue, StatusCode};
use featuregrid_access::{AccessRole, CallerIdentity};
use featuregrid_protocol::limits::SERVICE_ENTRIES_MAX;
use featuregrid_protocol::plan::{ObjectKind, Plan, ServiceResult};

use super::error::FeastError;
use crate::serve::requested::RequestedResults;
use crate::serve::resolved::ResolvedRead;
use crate::serve::rights::CallerRights;

/// The size limit of the deprecation header before percent-encoding. Proxies refuse long headers.
const HEADER_BYTES_MAX: usize = 1024;

#[derive(Debug)]
pub(super) struct FeastNames {
    pub(super) resolved: ResolvedRead,
    /// The result names of the reply, each in quotes and after a comma: `,"count","total"`.
    pub(super) encoded: String,
    /// The header value that lists the deprecated features of the request, if there are any.
    pub(super) deprecations: Option<HeaderValue>,
}

impl FeastNames {
    pub(super) fn new(
        plan: &Plan,
        caller: &CallerIdentity,
        service: &str,
        features: &[String],
        full_names: bool,
    ) -> Result<Self, FeastError> {
        let rights = CallerRights::new(caller, plan, &[AccessRole::Read]);
        let requested = requested(plan, &rights, Some(service).filter(|name| !name.is_empty()), features)?;
        let encoded = names(plan, &requested, full_names)?.iter().flat_map(|name| [",\"", name, "\""]).collect();
        let resolved = ResolvedRead::new(plan, requested).of_service(service);

        let deprecations = header_value(&resolved.deprecations(plan).join("; "));
        Ok(Self { resolved, encoded, deprecations })
    }
}

/// Truncates `text`, and percent-encodes `%` and all bytes other than printable ASCII. `None` if the text is empty.
fn header_value(text: &str) -> Option<HeaderValue> {
    let encoded_byte = |byte: u8| match byte {
        b' '..=b'~' if byte != b'%' => char::from(byte).to_string(),
        _ => format!("%{byte:02X}"),
    };
    let truncated = &text[..text.floor_char_boundary(HEADER_BYTES_MAX)];
    let ascii: String = truncated.bytes().map(encoded_byte).collect();
    HeaderValue::try_from(ascii.trim_end()).ok().filter(|header| !header.is_empty())
}

impl AsRef<ResolvedRead> for FeastNames {
    fn as_ref(&self) -> &ResolvedRead {
        &self.resolved
    }
}

fn requested(
    plan: &Plan,
    rights: &CallerRights<'_>,
    service: Option<&str>,
    features: &[String],
) -> Result<RequestedResults, FeastError> {
    if let Some(service) = service {
        rights.require(ObjectKind::Service, service).map_err(FeastError::of_rights)?;
        return Ok(RequestedResults::of_service(plan, service)?);
    }

    if features.is_empty() {
        return Err(FeastError::bad_request("`features` is missing; send [\"view:feature\"], or a feature_service"));
    }
    if features.len() > SERVICE_ENTRIES_MAX {
        let message =
            format!("the request has {} features; the limit is {SERVICE_ENTRIES_MAX}: split it", features.len());
        return Err(FeastError::bad_request(message));
    }

    let pair = |feature: &'_ String| match feature.split_once(':') {
        Some((view, name)) => Ok((view.strip_suffix("@latest").unwrap_or(view).to_owned(), name.to_owned())),
        None => Err(FeastError::bad_request(format!("`{feature}` is not a feature; use view:feature"))),
    };
    let pairs = features.iter().map(pair).collect::<Result<Vec<_>, _>>()?;
    let pairs: Vec<(&str, &str)> = pairs.iter().map(|(view, name)| (view.as_str(), name.as_str())).collect();
    for (view, name) in &pairs {
        rights.require_feature(view, name).map_err(FeastError::of_rights)?;
    }
    Ok(RequestedResults::of_features(plan, &pairs)?)
}

/// The result names. They must be unique, since clients identify columns by name.
fn names(plan: &Plan, requested: &RequestedResults, full_names: bool) -> Result<Vec<String>, FeastError> {
    let name = |ServiceResult { view, result }: &ServiceResult| {
        let readable = plan.reads().readable(*view);
        let result = readable.results().nth(*result).unwrap_or_default();
        if full_names { format!("{}__{result}", readable.name()) } else { result.to_owned() }
    };
    let names: Vec<String> = requested.results.iter().map(name).collect();

    let mut sorted: Vec<&str> = names.iter().map(String::as_str).collect();
    sorted.sort_unstable();
    if let Some(twice) = sorted.windows(2).find(|pair| pair[0] == pair[1]) {
        let message =
            format!("two features are named `{}`; set full_feature_names, and request each feature once", twice[0]);
        return Err(FeastError { status: StatusCode::BAD_REQUEST, class: "FeatureNameCollisionError", message });
    }
    Ok(names)
}

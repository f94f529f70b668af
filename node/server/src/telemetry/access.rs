//! The metrics of access control.

use featuregrid_access::AccessSample;
use prometheus_client::encoding::text;
use prometheus_client::registry::Registry;

use super::metrics::{IntCounter, IntGauge, SecondsGauge, family, of, register, seconds};
use super::names;

/// Encodes these metrics as the start of the `/metrics` page. The registry is built anew each time, so that removed
/// grants and issuers have no series and their alerts end.
pub(crate) fn encode_access(sample: &AccessSample) -> Result<String, std::fmt::Error> {
    let mut registry = Registry::default();
    let calls = family(&mut registry, &names::ACCESS, IntCounter::default);
    for (labels, count) in &sample.calls {
        of(&calls, &names::ACCESS, labels).inc_by(*count);
    }

    let limited = family(&mut registry, &names::ACCESS_LIMITED, IntCounter::default);
    for (grant, count) in &sample.limited {
        of(&limited, &names::ACCESS_LIMITED, &[grant]).inc_by(*count);
    }

    let ages = family(&mut registry, &names::ACCESS_KEYS_AGE, SecondsGauge::default);
    for (issuer, age) in &sample.key_ages {
        of(&ages, &names::ACCESS_KEYS_AGE, &[issuer]).set(age.map_or(f64::INFINITY, seconds));
    }

    let is_valid = IntGauge::default();
    is_valid.set(sample.is_file_valid.into());
    register(&mut registry, &names::ACCESS_FILE_VALID, is_valid);

    let mut page = String::new();
    text::encode_registry(&mut page, &registry)?;
    Ok(page)
}

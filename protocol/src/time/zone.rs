//! Time zones from the bundled database, so that results do not depend on the host.

use jiff::Timestamp as Instant;
use jiff::tz::{TimeZone, TimeZoneDatabase};

use super::Span;

/// Possible alignments of a zone's midnights, in seconds. A day applies to zones that always equal UTC.
const STEPS: [i64; 4] = [86_400, 3_600, 1_800, 900];
/// The period whose offsets determine the alignment, in seconds since 1970: until 2100.
const CHECKED_PERIOD: (i64, i64) = (0, 4_102_444_800);

/// The zone of an IANA name.
#[must_use]
pub fn find(name: &str) -> Option<TimeZone> {
    TimeZoneDatabase::bundled().get(name).ok().filter(|zone| !zone.is_unknown())
}

/// The largest of `STEPS` that divides every UTC offset of the zone since 1970, or else the smallest. Local midnights
/// are then multiples of the step: an hour for Europe/Berlin, and 30 minutes for Asia/Kolkata.
#[must_use]
pub fn step(zone: &TimeZone) -> Span {
    let [from, to] =
        [CHECKED_PERIOD.0, CHECKED_PERIOD.1].map(|second| Instant::from_second(second).unwrap_or(Instant::MAX));
    let later = zone.following(from).take_while(|transition| transition.timestamp() < to);
    let offsets: Vec<i64> = std::iter::once(zone.to_offset(from))
        .chain(later.map(|transition| transition.offset()))
        .map(|offset| offset.seconds().into())
        .collect();
    let divides = |step: &i64| offsets.iter().all(|offset| offset % step == 0);
    Span::seconds(STEPS.into_iter().find(divides).unwrap_or(STEPS[STEPS.len() - 1]))
}

/// The names of all zones.
#[must_use]
pub fn names() -> Vec<String> {
    TimeZoneDatabase::bundled().available().map(|name| name.to_string()).collect()
}

#[cfg(test)]
mod tests;

//! Converts the explanation of an entity, with its windows, tiles (aggregates of time slices), inputs and events, into
//! the gRPC reply.

use std::ops::Range;

use featuregrid_actors::entity::PartKind;
use featuregrid_actors::explain::{EventListing, ListedEvent, ListedLookup, inexact_reason};
use featuregrid_actors::shard::{EntityExplanation, TileFacts};
use featuregrid_base::convert::encode;
use featuregrid_protocol::key;
use featuregrid_protocol::plan::{FieldKind, FormulaInput, ReadableView, RequestValue, ViewPlan, Window};
use featuregrid_protocol::time::Timestamp;
use featuregrid_protocol::value::{EdgePrecision, FeatureReading, Value};
use featuregrid_protocol::wire::v1;
use featuregrid_protocol::wire::v1::request_column::Values;
use serde_json::Value as Json;

use super::Explainer;
use crate::serve::service::event_micros;

pub(super) fn of_entity(
    explainer: &Explainer<'_>,
    view_index: usize,
    explanation: &EntityExplanation,
) -> v1::ExplainResponse {
    let Explainer { plan, request, result, .. } = explainer;
    let EntityExplanation { reading, positions, windows, tiles, version, .. } = explanation;
    let view = &plan.views[view_index];
    let values = values(ReadableView::Stored(view), &reading.readings, reading.edge);

    // `result` is the index of the requested feature, if any. Aggregates are numbered first, then derived features.
    let aggregate = result.and_then(|result| Some((view.features.get(result)?, &reading.readings[result])));
    let derived = result.and_then(|result| view.derived.get(result.checked_sub(view.features.len())?));
    let describe_input = |(number, _)| match view.formula_input(number) {
        FormulaInput::Request(at) => request_input(request, &view.request[at]),
        FormulaInput::Result(at) => own_input(request, &values[at]),
    };

    let mut own_window = None;
    let mut baseline = None;
    if let Some((feature, value)) = aggregate
        && let Some(bounds) = windows.first()
    {
        own_window = Some(window(&bounds.own, note(feature.window, value.rounded)));
        baseline = bounds.baseline.as_ref().map(|times| window(times, String::new()));
    }

    let kind = match (aggregate, derived) {
        (Some(_), _) => "aggregate",
        (_, Some(_)) => "derived",
        _ if view.table.is_some() => "table",
        _ => "view",
    };

    v1::ExplainResponse {
        kind: kind.to_owned(),
        as_of_micros: reading.evaluation_time.0,
        // There is a scan report only if the value was recomputed from past records instead of read from a range.
        is_replayed: explainer.report.is_some(),
        range: if explainer.report.is_some() { String::new() } else { reading.range.to_string() },
        source: plan.source_of(view).name.clone(),
        offsets: positions.iter().map(|(partition, at)| (partition.number(), at.next)).collect(),
        newest_event_micros: reading.newest_event.map(|time| time.0),
        window: own_window,
        baseline,
        tiles: limited(tiles.iter().map(tile).collect(), aggregate.map(|(feature, _)| feature.window)),
        inputs: derived.into_iter().flat_map(|derived| derived.formula.inputs()).map(describe_input).collect(),
        version: version.map(|version| v1::ExplainedVersion {
            since_micros: version.since.0,
            offset: version.offset,
            state: version_state(version.is_deletion, version.has_expired).to_owned(),
        }),
        inexact_reason: why_inexact(explainer, view, explanation, None),
        values,
        ..Default::default()
    }
}

/// The state of a version of a table's row.
fn version_state(is_deletion: bool, has_expired: bool) -> &'static str {
    if is_deletion {
        "deleted"
    } else if has_expired {
        "expired"
    } else {
        "row"
    }
}

pub(super) fn values(
    view: ReadableView<'_>,
    readings: &[FeatureReading],
    edge: EdgePrecision,
) -> Vec<v1::ExplainedValue> {
    let value = |(feature, reading): (&str, &FeatureReading)| v1::ExplainedValue {
        feature: feature.to_owned(),
        value: reading.value.to_string(),
        status: encode::status(reading.status).into(),
        flags: v1::FeatureColumn::flag_names(encode::flags(reading.compact(), edge)).map(str::to_owned).collect(),
    };
    view.results().zip(readings).map(value).collect()
}

fn window(times: &Range<Timestamp>, note: String) -> v1::ExplainedWindow {
    v1::ExplainedWindow { start_micros: event_micros(times.start), end_micros: times.end.0, note }
}

fn note(window: Window, is_rounded: bool) -> String {
    match window {
        Window::Rolling { hop, .. } => format!("start rounded down to the hop of {hop}"),
        Window::Exact { hop, .. } if is_rounded => {
            format!("start rounded down to {hop}, because many events are near it")
        }
        Window::Session { session, .. } => format!("a pause of more than {} ends a session", session.gap),
        Window::LastN { n, .. } => format!("only the newest {n} events are included"),
        Window::Decay(decay) => format!("the weight of an event halves every {}", decay.half_life),
        _ => String::new(),
    }
}

fn tile(tile: &TileFacts) -> v1::ExplainedTile {
    let kind = match tile.kind {
        PartKind::Lifetime => "lifetime",
        PartKind::Tile => "tile",
        PartKind::Event => "event",
    };
    v1::ExplainedTile {
        start_micros: event_micros(tile.times.start),
        end_micros: tile.times.end.0,
        kind: kind.to_owned(),
        events: tile.events,
        value: tile.value.as_ref().map(Value::to_string).unwrap_or_default(),
        in_window: tile.in_window,
    }
}

/// Restricts the tiles of a last-N window to its newest N events. The state records only the outer bounds of such a
/// window.
fn limited(mut tiles: Vec<v1::ExplainedTile>, window: Option<Window>) -> Vec<v1::ExplainedTile> {
    let Some(Window::LastN { n, .. }) = window else { return tiles };
    let mut remaining = u64::from(n);
    for tile in tiles.iter_mut().rev().filter(|tile| tile.in_window) {
        tile.in_window = remaining > 0;
        if tile.in_window {
            tile.events = tile.events.min(remaining);
            remaining -= tile.events;
        }
    }
    tiles
}

pub(super) fn events(listing: EventListing) -> Vec<v1::ExplainedEvent> {
    let events = listing.events.into_iter().map(
        |((time, partition, place), ListedEvent { outcome, value, lookups, row_key })| v1::ExplainedEvent {
            event_micros: time.0,
            partition: (!partition.is_import()).then(|| partition.number()),
            offset: place.offset(),
            outcome: outcome.name().to_owned(),
            value: value.map(|value| value.to_string()).unwrap_or_default(),
            lookups: lookups.into_iter().map(lookup).collect(),
            row_key: key::parts(&row_key),
        },
    );
    events.collect()
}

fn lookup(ListedLookup { name, value, mark }: ListedLookup) -> v1::ExplainedLookup {
    v1::ExplainedLookup { name, value: value.to_string(), mark: mark.map_or("", |mark| mark.name()).to_owned() }
}

/// Explains the flag `inexact_input`. Empty unless the requested result has that flag and uses lookups.
pub(super) fn why_inexact(
    Explainer { plan, result, .. }: &Explainer<'_>,
    view: &ViewPlan,
    explanation: &EntityExplanation,
    listing: Option<&EventListing>,
) -> String {
    let flagged = result.filter(|result| explanation.reading.readings[*result].inexact_input);
    flagged.and_then(|result| inexact_reason(plan.source_of(view), view, result, listing)).unwrap_or_default()
}

/// Describes an input that is another result of the requested view.
pub(super) fn own_input(request: &v1::ExplainRequest, value: &v1::ExplainedValue) -> v1::ExplainedInput {
    v1::ExplainedInput {
        name: value.feature.clone(),
        value: value.value.clone(),
        status: value.status,
        view: request.view.clone(),
        feature: value.feature.clone(),
        keys: request.keys.clone(),
    }
}

/// Describes an input that comes from a join. `found` has the key and the result, unless the key of the join is null.
pub(super) fn join_input(
    join: &str,
    view: &ViewPlan,
    result: usize,
    found: Option<(&[u8], &FeatureReading)>,
) -> v1::ExplainedInput {
    let feature = view.results().nth(result).unwrap_or_default();
    let reading = found.map_or(FeatureReading::NOT_FOUND, |(_, reading)| reading.clone());
    let mut input = v1::ExplainedInput {
        name: format!("{join}.{feature}"),
        value: reading.value.to_string(),
        status: encode::status(reading.status).into(),
        ..Default::default()
    };
    if let Some((key_bytes, _)) = found {
        input.view.clone_from(&view.name);
        feature.clone_into(&mut input.feature);
        input.keys = view.keys.iter().map(|(name, _)| name.clone()).zip(key::parts(key_bytes)).collect();
    }
    input
}

/// Describes an input that is a request value, as the caller sent it.
pub(super) fn request_input(request: &v1::ExplainRequest, declared: &RequestValue) -> v1::ExplainedInput {
    // The request has a single row, so any entry in `nulls` means that the value is null.
    let column = request.request.iter().find(|column| column.name == declared.name && column.nulls.is_empty());
    let value = column.and_then(|column| match column.values.as_ref()? {
        Values::Ints(ints) => Some(Value::Int((*ints.values.first()?).into())),
        Values::Decimals(decimals) => {
            // An `i128` holds at most 38 decimal digits.
            Some(Value::Decimal { unscaled: (*decimals.unscaled.first()?).into(), scale: decimals.scale.min(38) as u8 })
        }
        Values::Floats(floats) => Some(Value::Float(*floats.values.first()?)),
        Values::Texts(texts) => Some(Value::Text(texts.values.first()?.as_str().into())),
        Values::Bools(bools) => Some(Value::Bool(*bools.values.first()?)),
        Values::TimestampsMicros(times) => Some(Value::Timestamp(Timestamp(*times.values.first()?))),
    });

    let is_bare = |text: &str| serde_json::from_str(text).is_ok_and(|json: Json| json.is_number() || json.is_boolean());
    let value = match value {
        // The command line sends all values as text, so show its numbers and booleans without quotes.
        Some(Value::Text(text)) if declared.kind != FieldKind::Text && is_bare(&text) => text.to_string(),
        value => value.unwrap_or(Value::Null).to_string(),
    };
    v1::ExplainedInput { name: format!("request.{}", declared.name), value, ..Default::default() }
}

//! A pushed event, with what a push needs to read its features: its times, its keys and its request values.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Instant;

use featuregrid_actors::decode::{DecodedField, ParsedRecord, PushedField, PushedValues};
use featuregrid_actors::joins::JoinedRead;
use featuregrid_base::log::NewRecord;
use featuregrid_protocol::ids::SourceId;
use featuregrid_protocol::key;
use featuregrid_protocol::plan::{FieldPlan, Plan};
use featuregrid_protocol::request::RawRequestValue;
use featuregrid_protocol::row::{Position, RowBatch};
use featuregrid_protocol::time::Timestamp;
use tonic::Status;

use super::check::{CheckedEvent, EventChecker, InvalidEvents};
use super::read_failure_status;
use crate::node::Node;
use crate::routing::ReadError;

/// A record is one event, unless its source explodes a list in it into several *rows*.
pub(super) struct DecodedEvent {
    /// The event time of the newest row.
    pub(super) ts: Timestamp,
    /// The event time of the oldest row.
    pub(super) oldest: Timestamp,
    pub(super) has_id: bool,
    pub(super) warnings: Vec<String>,
    described: DescribedRows,
    /// The rows that views have accepted, in order, as far as the push describes them.
    accepted: Vec<AcceptedRow>,
    /// The views that have accepted any row.
    accepting_views: BTreeSet<usize>,
    /// The values that can be join keys, by name: those of the views that accept the event, and the fields with a path.
    named_keys: BTreeMap<String, String>,
    /// The join keys of the first row, including computed and looked-up ones that no view has used.
    declared_keys: BTreeMap<String, String>,
    /// For each row, the fields that have the name of a request value.
    fields: Vec<BTreeMap<String, PushedField>>,
}

/// The rows of an exploded record whose keys and request values a push uses.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum DescribedRows {
    /// Each view has the first row that it accepts.
    FirstAccepted,
    /// All views have the first row, because their values belong together.
    First,
}

struct AcceptedRow {
    view: usize,
    /// The number of the row within its record.
    number: usize,
    /// Canonical key bytes.
    key: Arc<[u8]>,
}

impl DecodedEvent {
    /// Checks the event as if it were the first of a partition. `views` are the read indexes of the push.
    pub(super) async fn new(
        node: &Node,
        plan: &Arc<Plan>,
        new: &mut NewRecord,
        views: &[usize],
        described: DescribedRows,
        deadline: Instant,
    ) -> Result<Self, Status> {
        let mut checker = EventChecker::new(node, plan, new.source, InvalidEvents::Refused);
        checker.load_schemas(node, new, deadline).await?;

        let source = &plan.sources[new.source];
        let mut named_keys = BTreeMap::new();
        let mut declared_keys = BTreeMap::new();
        let mut fields = Vec::new();
        let mut inspect = |event: &ParsedRecord<'_>| {
            let values = PushedValues::new(source, event);
            if fields.is_empty() && !views.is_empty() {
                named_keys =
                    source.fields.iter().zip(event.fields).filter_map(|(field, value)| as_key(field, value)).collect();
                declared_keys = values.keys();
            }
            let wanted = views.iter().flat_map(|view| plan.reads().readable(*view).request());
            fields.push(wanted.filter_map(|value| Some((value.name.clone(), values.field(value)?))).collect());
        };
        let checked = checker.check(new, &mut inspect);
        let CheckedEvent { chunk, warnings, times, lacks_id } = checked.map_err(Status::invalid_argument)?;
        let mut outer_time = None;
        if times.is_none() && source.explode.is_some() && described == DescribedRows::First {
            checker.inspect_outer_fields(new, |event| {
                outer_time = event.event_time;
                inspect(event);
            });
        }

        // The maximum stays `Timestamp::MIN` if the record explodes an empty list, and so has no event.
        let ts = if chunk.max_after == Timestamp::MIN { outer_time.unwrap_or(new.timestamp) } else { chunk.max_after };
        let oldest = chunk.rows.heads().iter().map(|head| head.ts).min().unwrap_or(ts);
        let mut decoded = Self {
            ts,
            oldest,
            has_id: source.event_id.is_some() && !lacks_id,
            warnings,
            described,
            accepted: Vec::new(),
            accepting_views: BTreeSet::new(),
            named_keys,
            declared_keys,
            fields,
        };
        decoded.add_keys(plan, &chunk.rows);
        Ok(decoded)
    }

    fn add_keys(&mut self, plan: &Plan, rows: &RowBatch) {
        // A view whose filter is undecided has a row only for its flags.
        for row in rows.iter().filter(|row| row.head.bad & 1 == 0) {
            let number = row.head.place.row().unwrap_or(0) as usize;
            self.accepting_views.insert(usize::from(row.head.view));
            if number == 0 || self.described == DescribedRows::FirstAccepted {
                self.accepted.push(AcceptedRow { view: usize::from(row.head.view), number, key: Arc::from(row.key) });
            }
        }
        // In reverse order, so that the first row wins if several have a join key of the same name.
        for row in self.accepted.iter().rev() {
            let Some(view) = plan.views.get(row.view) else { continue };
            self.named_keys.extend(view.keys.iter().map(|(name, _)| name.clone()).zip(key::parts(&row.key)));
        }
    }

    fn first_row_in(&self, view: usize) -> Option<&AcceptedRow> {
        self.accepted.iter().find(|row| row.view == view)
    }

    /// Adds the keys for those of `views` whose source is derived from the pushed `source`. These keys are known only
    /// after the derived source's loader has made the lookups for the event at `at`, so this waits for the loader.
    pub(super) async fn add_derived_keys(
        &mut self,
        node: &Node,
        plan: &Arc<Plan>,
        source: SourceId,
        views: &[usize],
        at: Position,
        deadline: Instant,
    ) -> Result<(), Status> {
        for derived in derived_sources(plan, source, views) {
            let mut looked_up_keys = None;
            let inspect = |event: &ParsedRecord<'_>| {
                looked_up_keys.get_or_insert_with(|| PushedValues::new(&plan.sources[derived], event).keys());
            };
            let rows = node.derived.rows_of(plan, at.partition.in_source(derived), at.offset, inspect, deadline).await;
            let rows = rows.ok_or_else(|| read_failure_status(ReadError::Behind))?;
            for (name, value) in looked_up_keys.unwrap_or_default() {
                self.declared_keys.entry(name).or_insert(value);
            }

            self.add_keys(plan, &rows);
            let mut join_keys = plan.views.iter().filter(|view| view.source == derived).flat_map(|view| &view.keys);
            if rows.is_empty()
                && let Some((key, _)) = join_keys.find(|(key, _)| self.key_part(key).is_none())
            {
                let name = &plan.sources[derived].name;
                self.warnings.push(format!("no view of `{name}` includes the event, and its join key `{key}` is null"));
            }
        }
        Ok(())
    }

    /// Whether a push with `push_returns: matching` returns `view`. A joined view or a table needs all its join keys
    /// among the event's values. Any other view must have accepted the event.
    pub(super) fn matches(&self, plan: &Plan, view: usize) -> bool {
        let is_aggregated = plan.views.get(view).is_some_and(|view| view.table.is_none());
        if is_aggregated {
            return self.accepting_views.contains(&view);
        }

        let accepted_keys =
            || self.accepting_views.iter().filter_map(|view| plan.views.get(*view)).flat_map(|view| &view.keys);
        let has_key = |name: &str| self.named_keys.contains_key(name) || accepted_keys().any(|(key, _)| key == name);
        plan.reads().readable(view).join_keys().into_iter().all(has_key)
    }

    /// The canonical key at which `view` is read. It is empty, and so finds nothing, if a part is null.
    pub(super) fn key_for(&self, plan: &Plan, view: usize) -> Arc<[u8]> {
        if let Some(row) = self.first_row_in(view) {
            return Arc::clone(&row.key);
        }
        let view = &plan.views[view];
        let parts: Option<Vec<&str>> = view.keys.iter().map(|(name, _)| self.key_part(name)).collect();
        parts.map_or_else(Arc::default, |parts| plan.key_encoder().encode_read_key(view, parts.into_iter()).into())
    }

    fn key_part(&self, name: &str) -> Option<&str> {
        self.named_keys.get(name).or_else(|| self.declared_keys.get(name)).map(String::as_str)
    }

    /// The event's value for a request value of `view`, from the row that has supplied the view's key.
    pub(super) fn request_value(&self, view: usize, name: &str) -> Option<RawRequestValue<'_>> {
        let number = self.first_row_in(view).or(self.accepted.first()).map_or(0, |row| row.number);
        match self.fields.get(number).and_then(|fields| fields.get(name)) {
            // A field comes before the key that is made from it, because the text of a key has lost its unit or zone.
            Some(PushedField::Valid(value)) => Some(value.into()),
            Some(PushedField::Invalid) | None => Some(RawRequestValue::Text(self.key_part(name)?.into())),
        }
    }
}

fn as_key(field: &FieldPlan, value: &DecodedField<'_>) -> Option<(String, String)> {
    Some((field.name.clone(), value.key(field)?.into_owned()))
}

/// The sources of `views` that are derived from `source`.
fn derived_sources(plan: &Plan, source: SourceId, views: &[usize]) -> BTreeSet<SourceId> {
    let sources = views.iter().filter_map(|view| Some(plan.views.get(*view)?.source));
    sources.filter(|id| *id != source && plan.sources.root_source(*id) == source).collect()
}

/// Refuses a push that must return a view for whose join key the events of `source` have no field.
pub(super) fn require_keys(plan: &Plan, source: SourceId, read: &JoinedRead<'_>) -> Result<(), Status> {
    let sources = derived_sources(plan, source, &read.views()).into_iter().chain([source]);
    let known: BTreeSet<&str> = sources.flat_map(|id| PushedValues::key_names(&plan.sources[id])).collect();

    // The joined views come first, because the caller may not see the views that they join.
    for selection in read.joined.iter().map(|(selection, _)| selection).chain(&read.direct) {
        let view = plan.reads().readable(selection.view);
        if let Some(key) = view.join_keys().into_iter().find(|key| !known.contains(key)) {
            let [view, source] = [view.name(), &plan.sources[source].name];
            return Err(Status::invalid_argument(format!(
                "`{view}` has the join key `{key}`, for which source `{source}` has no field; add that field, or read the view with a separate call"
            )));
        }
    }
    Ok(())
}

//! Turns the events of a source, which `event_spine` has collected, into the rows and columns of a spine.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::Context;
use arrow_array::{Array as _, ArrayRef, Int64Array, TimestampMicrosecondArray};
use arrow_schema::Field;
use featuregrid_actors::training::{EventPlace, EventRows, VisibilityCutoff};
use featuregrid_files::arrow;
use featuregrid_protocol::expression::{ResultType, ValueType};
use featuregrid_protocol::ids::SourceId;
use featuregrid_protocol::key::plain_integer;
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::plan::sink::SinkPlan;
use featuregrid_protocol::time::{Span, Timestamp};
use featuregrid_protocol::value::Value;

use super::load::SpineOrigin;
use super::{AS_OF, Spine, SpineCells, SpineColumn, SpineRow};

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum OwnEvent {
    /// The values at the time of the event, like `before` in a push reply.
    Exclude,
    /// The values a microsecond later, like `after` in a push reply.
    Include,
}

#[derive(Debug)]
pub(super) struct SpineEvents {
    source: SourceId,
    /// The arrival of each row's event in the other sources that have it, such as derived ones.
    arrivals: BTreeMap<SourceId, Vec<Timestamp>>,
}

impl Spine {
    /// `related` are the other sources that have the same events, with arrivals of their own.
    pub(crate) fn of_events(
        plan: &Plan,
        source: SourceId,
        related: BTreeSet<SourceId>,
        own_event: OwnEvent,
        rows: &EventRows,
    ) -> anyhow::Result<Self> {
        let as_of = |event: EventPlace| match own_event {
            OwnEvent::Exclude => event.time,
            OwnEvent::Include => event.time + Span::TICK,
        };
        let arrays = arrays(plan, source, rows, as_of)?;
        let column_bytes: usize = arrays.iter().map(|(_, array)| array.get_array_memory_size()).sum();
        let columns = arrays.into_iter().map(|(name, array)| {
            let field = Arc::new(Field::new(&name, array.data_type().clone(), true));
            SpineColumn { name, cells: SpineCells::Arrow(field, vec![(0, array)]) }
        });

        let name = PathBuf::from(format!("the events of `{}`", plan.sources[source].name));
        let origin = SpineOrigin::named(name.clone(), rows.places().count());
        let mut spine = Self::without_rows(name, origin, columns.collect());
        let row =
            |event| SpineRow { as_of: as_of(event), knowledge: VisibilityCutoff::Event(event), served: Box::default() };
        spine.rows = rows.places().map(row).collect();

        let mut arrivals = BTreeMap::new();
        for id in related {
            let missing = |event: EventPlace| {
                let name = &plan.sources[id].name;
                format!(
                    "the event history of `{name}` lacks the event of {}; add an earlier --until, or try again later",
                    event.time
                )
            };
            let of_rows = rows.places().map(|event| rows.arrival_in(id, event).with_context(|| missing(event)));
            arrivals.insert(id, of_rows.collect::<anyhow::Result<Vec<_>>>()?);
        }
        spine.bytes =
            column_bytes + spine.rows.len() * (size_of::<SpineRow>() + arrivals.len() * size_of::<Timestamp>());
        spine.events = Some(SpineEvents { source, arrivals });

        let invalid = rows.columns.iter().filter(|column| column.invalid > 0).map(|column| {
            format!(
                "{} values of the field `{}` are not {}, and are null in the rows",
                column.invalid, column.name, column.of
            )
        });
        spine.origin.warnings.extend(invalid);
        Ok(spine)
    }

    pub(crate) fn add_warning(&mut self, warning: Option<String>) {
        self.origin.warnings.extend(warning);
    }

    /// The cutoff of a row in `source`, if the row's event has arrived there at another time than in its own source.
    pub(crate) fn cutoff_in_related_source(&self, row: usize, source: SourceId) -> Option<VisibilityCutoff> {
        let arrival = self.events.as_ref()?.arrivals.get(&source)?[row];
        let VisibilityCutoff::Event(event) = self.rows[row].knowledge else { return None };
        Some(VisibilityCutoff::Event(EventPlace { arrival, ..event }))
    }

    /// The source whose events the rows are.
    pub(crate) fn event_source(&self) -> Option<SourceId> {
        self.events.as_ref().map(|events| events.source)
    }
}

/// The columns of the spine: the fields, followed by those that identify the event.
fn arrays(
    plan: &Plan,
    source: SourceId,
    rows: &EventRows,
    as_of: impl Fn(EventPlace) -> Timestamp,
) -> anyhow::Result<Vec<(String, ArrayRef)>> {
    let of_type =
        |of, values: Vec<&Value>| arrow::array(ResultType::Scalar(of), /* has_native_lists */ false, &values);
    let mut arrays = Vec::new();
    for (at, column) in rows.columns.iter().enumerate() {
        let values = rows.values(at);
        let array = match (column.is_key, column.of) {
            (true, ValueType::Int) if let Some(integers) = integer_keys(&values) => integers,
            (true, _) => of_type(ValueType::Text, values)?,
            (false, of) => of_type(of, values).with_context(|| format!("the field `{}`", column.name))?,
        };
        arrays.push((column.name.clone(), array));
    }

    let times = |time: &dyn Fn(EventPlace) -> Timestamp| -> ArrayRef {
        Arc::new(TimestampMicrosecondArray::from_iter_values(rows.places().map(|it| time(it).0)).with_timezone("UTC"))
    };
    let partitions = rows.places().map(|it| (!it.partition.is_import()).then(|| i64::from(it.partition.number())));
    let mut added: Vec<(&str, ArrayRef)> = vec![
        (SinkPlan::EVENT_TIMESTAMP, times(&|event| event.time)),
        (AS_OF, times(&as_of)),
        ("partition", Arc::new(partitions.collect::<Int64Array>())),
        ("offset", Arc::new(Int64Array::from_iter_values(rows.places().map(|it| it.offset as i64)))),
    ];
    if plan.sources[source].event_id.is_some() {
        added.insert(0, ("event_id", of_type(ValueType::Text, rows.ids())?));
    }
    for (name, array) in added {
        // A field keeps its name, because it may be a join key or a request value.
        let is_taken = rows.columns.iter().any(|column| column.name == name);
        arrays.push((if is_taken { format!("_{name}") } else { name.to_owned() }, array));
    }
    Ok(arrays)
}

/// `None` unless every key is the plain text of a whole number.
fn integer_keys(keys: &[&Value]) -> Option<ArrayRef> {
    let integers = keys.iter().map(|key| match key {
        Value::Text(text) => plain_integer(text).map(Some),
        _ => Some(None),
    });
    Some(Arc::new(integers.collect::<Option<Int64Array>>()?))
}

//! Trigger rows: one per accepted event and sink, with the entity's key and the fields that the sink needs.
//!
//! Trigger rows travel in frames (batches of rows) like the rows of views, but no view aggregates them. A view's row
//! has a list of numbers, a list of texts, and two bit masks that mark its present and its bad values. A trigger row
//! gives these parts other meanings:
//!
//! - The only number is the id of a view that accepted the event.
//! - The texts are the `traceparent` header and then the sink's inputs: empty for null, or else `=` and the value.
//! - The mask `present` is always 1, and the mask `bad` is 1 if the texts are too large, and were left out.
//!
//! The *open chunk* is the batch of consecutive records that the decoder is currently filling.

use std::fmt::{Display, Write};

use featuregrid_protocol::expression::{ExpressionKind, ValueType};
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::ids::SourceId;
use featuregrid_protocol::limits::{SINK_FIELD_BYTES_LEVEL_FOUR_MAX, SINK_FIELD_BYTES_MAX, TRIGGER_BYTES_MAX};
use featuregrid_protocol::plan::sink::{EventInput, SinkPlan};
use featuregrid_protocol::plan::{FieldSlot, JoinKey, Plan, ResultType};
use featuregrid_protocol::row::{RowBatch, RowHead, TextBuffer};
use featuregrid_protocol::time::{Span, Timestamp};
use featuregrid_protocol::value::Value;

use super::RecordHeaders;
use super::fault::FieldFaults;
use super::project::{ProjectionInput, ViewProjector};
use super::typed::{RecordCells, RequiredCells};
use crate::expression::{CompiledExpression, ExpressionCell, ExpressionInputs};

/// Twice the length of a W3C `traceparent` header of version 00.
const TRACEPARENT_BYTES_MAX: usize = 110;

/// How far the maximum event time may advance within one chunk of a source with sinks. Features can be evaluated only
/// up to `slack` behind that maximum, and sinks must still be able to evaluate the chunk's first event.
#[must_use]
pub fn chunk_span(slack: Span) -> Span {
    Span(slack.0 / 4)
}

/// Decodes an input from its text in a trigger row.
#[must_use]
pub fn parse_input(text: &str, of: ResultType) -> Value {
    let (Some(text), ResultType::Scalar(of)) = (text.strip_prefix('='), of) else { return Value::Null };
    let value = match of {
        ValueType::Text => Some(Value::Text(text.into())),
        ValueType::Bool => text.parse().ok().map(Value::Bool),
        ValueType::Float => text.parse().ok().map(Value::Float),
        ValueType::Int | ValueType::Timestamp => text.parse().ok().map(Value::Int),
        ValueType::Decimal(scale) => text.parse().ok().map(|unscaled| Value::Decimal { unscaled, scale }),
    };
    value.unwrap_or(Value::Null)
}

/// Builds the trigger rows for all sinks of one source.
#[derive(Debug)]
pub(super) struct TriggerProjector {
    sinks: Vec<CompiledInputs>,
    /// The list of *cells* that the sinks' expressions read. A cell is one field converted to one type, and
    /// `RecordCells` has their values for one event.
    cells: ExpressionInputs,
    /// The source's `chunk_span`.
    span: Span,
    traceparent: String,
    /// The maximum event time after the first event of the open chunk.
    first_max: Option<Timestamp>,
    /// The trigger rows of the open chunk. Storing them separately keeps them out of the size limits that affect state.
    pub(super) rows: RowBatch,
}

#[derive(Debug)]
struct CompiledInputs {
    /// The view index that marks this sink's trigger rows. These indexes follow those of all real views.
    trigger_view: u16,
    /// The sink's views, except joined ones. An event triggers the sink if one of them accepts it.
    own_views: Vec<u16>,
    inputs: Vec<CompiledInput>,
}

#[derive(Debug)]
enum CompiledInput {
    Key(FieldSlot),
    /// Also takes numbers, since a field that is only passed on rarely has a declared type.
    Text(FieldSlot),
    Computed(RequiredCells, CompiledExpression),
}

impl TriggerProjector {
    /// Returns `None` if the source has no sinks.
    pub(super) fn new(plan: &Plan, source: SourceId) -> Option<Box<Self>> {
        let mut cells = ExpressionInputs::default();
        let source_sinks = plan
            .sinks
            .iter()
            .zip(plan.first_trigger()..)
            .filter(|(sink, _)| sink.source == source && sink.follows_log());
        let sinks: Vec<_> = source_sinks
            .map(|(sink, trigger_view)| CompiledInputs::new(sink, trigger_view as u16, &mut cells))
            .collect();
        if sinks.is_empty() {
            return None;
        }
        let span = chunk_span(plan.source(source)?.slack);

        Some(Box::new(Self {
            sinks,
            cells,
            span,
            traceparent: String::new(),
            first_max: None,
            rows: RowBatch::default(),
        }))
    }

    pub(super) fn begin_record(&mut self, headers: RecordHeaders<'_>) {
        let header = headers
            .last("traceparent")
            .filter(|value| value.len() <= TRACEPARENT_BYTES_MAX && value.iter().all(u8::is_ascii_graphic));
        self.traceparent = String::from_utf8_lossy(header.unwrap_or_default()).into_owned();
    }

    /// Whether the open chunk has room for an event after which the maximum event time is `max`. The first call for a
    /// chunk records `max` as its starting time.
    pub(super) fn admits(&mut self, max: Timestamp) -> bool {
        let first_max = *self.first_max.get_or_insert(max);
        max - first_max <= self.span && self.rows.bytes() < TRIGGER_BYTES_MAX
    }

    /// Appends the event's trigger rows. `accepted` holds the rows that the views have just produced for the event.
    pub(super) fn project(&mut self, event: &ProjectionInput<'_>, views: &[ViewProjector], accepted: &[RowHead]) {
        // A field of the wrong type is null here. Only views report it.
        let mut faults = FieldFaults::default();
        let mut cells = RecordCells::new(&self.cells, &mut faults);
        // If a view's filter is undecided, an event has a row there only to flag the features. A changing row counts.
        let is_taken = |head: &&RowHead| head.bad & 1 == 0 || event.source.has_row_key();
        for sink in &self.sinks {
            let Some(head) = accepted.iter().filter(is_taken).find(|head| sink.own_views.contains(&head.view)) else {
                continue;
            };
            let Some(view) = views.iter().find(|view| view.index == head.view) else { continue };
            let texts = self.texts(sink, event, &mut cells);
            // `admits` checks the size only between records, so a single record may exceed it, up to twice the limit.
            let texts =
                texts.filter(|buffer| self.rows.bytes() + buffer.texts().packed().len() <= 2 * TRIGGER_BYTES_MAX);

            let lacks_texts = texts.is_none();
            let trigger_head = RowHead { view: sink.trigger_view, present: 1, bad: lacks_texts.into(), ..*head };
            self.rows.push(trigger_head, &view.key, &[view.view_id().0 as i64]);
            self.rows.set_texts(texts.unwrap_or_default().texts());
            if let Ok(Some(id)) = event.id {
                self.rows.set_event_id(id);
            }
        }
    }

    /// Encodes the texts of a trigger row. Returns `None` if an input is too long.
    fn texts<'r>(
        &self,
        sink: &CompiledInputs,
        event: &ProjectionInput<'r>,
        cells: &mut RecordCells<'r>,
    ) -> Option<TextBuffer> {
        let mut texts = TextBuffer::default();
        texts.push(&self.traceparent);
        let has_long_fields = event.source.level >= FormatLevel::LONG_SINK_FIELDS;
        let bytes_max = if has_long_fields { SINK_FIELD_BYTES_MAX } else { SINK_FIELD_BYTES_LEVEL_FOUR_MAX };

        let mut text = String::new();
        for input in &sink.inputs {
            text.clear();
            let mut set = |value: &dyn Display| _ = write!(text, "={value}");
            match input {
                CompiledInput::Key(slot) => {
                    if let Some(key) = event.fields[*slot].key(&event.source.fields[*slot]) {
                        set(&key);
                    }
                }
                CompiledInput::Text(slot) => match &event.fields[*slot] {
                    super::DecodedField::Bool(truth) => set(truth),
                    field => {
                        if let Some(value) = field.text() {
                            set(&value);
                        }
                    }
                },
                CompiledInput::Computed(needs, program) => {
                    // The error can be ignored: a field of the wrong type becomes a bad cell, and a bad result is
                    // encoded as null.
                    let _ = cells.load(needs, &self.cells, event);
                    program.run(&cells.row(event), |cell| match cell {
                        ExpressionCell::Null | ExpressionCell::Bad | ExpressionCell::Collection(_) => {}
                        ExpressionCell::Bool(truth) => set(&truth),
                        ExpressionCell::Number(number) => set(&number),
                        ExpressionCell::Float(number) => set(&number),
                        ExpressionCell::Text(value) => set(&value),
                        ExpressionCell::Timestamp(time) => set(&time.0),
                    });
                }
            }

            // The extra byte is the leading `=`.
            if text.len() > 1 + bytes_max {
                return None;
            }
            texts.push(&text);
        }
        Some(texts)
    }

    /// Ends the open chunk. Returns the views' rows and the trigger rows together, in log order.
    pub(super) fn merge(&mut self, of_views: &RowBatch) -> RowBatch {
        let mut all: Vec<_> = of_views.iter().chain(&self.rows).collect();
        all.sort_by_key(|row| row.head.place);
        let mut merged = RowBatch::default();
        for row in &all {
            merged.copy(row);
        }

        self.rows.clear();
        self.first_max = None;
        merged
    }
}

impl CompiledInputs {
    fn new(sink: &SinkPlan, trigger_view: u16, cells: &mut ExpressionInputs) -> Self {
        let inputs = sink.inputs.iter().map(|(_, input)| match input {
            EventInput::Key(JoinKey::Field(slot)) => CompiledInput::Key(*slot),
            EventInput::Key(JoinKey::Computed(value)) | EventInput::Value(value) => match value.kind {
                ExpressionKind::Input(slot) if value.of == ValueType::Text => CompiledInput::Text(slot),
                _ => CompiledInput::Computed(RequiredCells::of(value, cells), CompiledExpression::new(value, cells)),
            },
        });
        Self {
            trigger_view,
            own_views: sink.own_views().map(|view| view.view as u16).collect(),
            inputs: inputs.collect(),
        }
    }
}

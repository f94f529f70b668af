//! Makes the records of a decision log from the rows of a read or a push.

use featuregrid_protocol::expression::ValueType;
use featuregrid_protocol::key::plain_integer;
use featuregrid_protocol::plan::ResultType;
use featuregrid_protocol::plan::sink::{DecisionLog, PushValues};
use featuregrid_protocol::sinks::SinkRecord;
use featuregrid_protocol::time::Timestamp;
use featuregrid_protocol::value::{EdgePrecision, Value};

use super::{SinkEvaluator, TriggerOutcome};
use crate::sinks::served_call::{ServedCall, ServedRow};

#[derive(Clone, Copy, Debug)]
pub struct DecisionCall<'a> {
    /// The caller's id, or empty.
    pub id: &'a str,
    pub service: &'a str,
    pub kind: CallKind,
}

#[derive(Clone, Copy, Debug)]
pub enum CallKind {
    Read {
        /// The number of the call's first row in its decision.
        first_row: u32,
    },
    /// A push has two rows: before and after its event.
    Push,
}

impl SinkEvaluator {
    /// The outcome for each row of a call at the time `now`. Empty unless the sink logs the call's service. `nonce`
    /// makes the ids of the records unique.
    #[must_use]
    pub fn log_decision(
        &self,
        call: DecisionCall<'_>,
        served: &ServedCall<'_>,
        now: Timestamp,
        nonce: u64,
    ) -> Vec<TriggerOutcome> {
        let Some(log) = self.sink.decision.as_ref().filter(|log| log.service == call.service) else {
            return Vec::new();
        };
        let (name, rows, first_number) = match (call.kind, log.push_values) {
            (CallKind::Read { first_row }, _) => ("get", 0..served.rows(), u64::from(first_row)),
            (CallKind::Push, PushValues::Before) => ("push", 0..served.rows().min(1), 0),
            (CallKind::Push, PushValues::After) => ("push", 1..served.rows(), 0),
        };

        let text = |text: &str| if text.is_empty() { Value::Null } else { Value::Text(text.into()) };
        let outcomes = rows.zip(first_number..).map(|(row, number)| {
            let mut record = self.new_record(format!("{nonce:016x}/{number}"), Vec::new(), now);
            record.key = served.keys.first().map_or_else(Vec::new, |(_, keys)| keys[row].to_vec());
            let of_call = [text(call.id), Value::Int(number.into()), text(call.service), text(name)];
            record.values[..of_call.len()].clone_from_slice(&of_call);

            self.fill_served_values(log, &mut record, served, row);
            match self.fill_spine(log, &mut record, served, row) {
                Ok(()) => self.filter_logged(record),
                Err(why) => TriggerOutcome::skipped(&record, &why),
            }
        });
        outcomes.collect()
    }

    fn fill_spine(
        &self,
        log: &DecisionLog,
        record: &mut SinkRecord,
        served: &ServedCall<'_>,
        row: usize,
    ) -> Result<(), String> {
        let ServedRow { mut inputs, as_of, tokens } = served.row(row).map_err(|name| {
            format!(
                "the views have got different values for `{name}`, for which the log has one column; send one value"
            )
        })?;
        for slot in log.inputs.clone() {
            let column = &self.sink.slots[slot];
            record.values[slot] = match inputs.remove(column.name.as_str()).unwrap_or(Value::Null) {
                Value::Text(key) if column.of == ResultType::Scalar(ValueType::Int) => {
                    let invalid = || format!("the join key `{}` is not a plain whole number of 64 bits", column.name);
                    Value::Int(plain_integer(&key).ok_or_else(invalid)?.into())
                }
                value => Self::slot_value(value),
            };
        }

        record.at = as_of;
        let position = [Value::Int(as_of.0.into()), Value::Int(self.plan.index.0.into()), Value::Text(tokens.into())];
        record.values[log.inputs.end..][..position.len()].clone_from_slice(&position);
        Ok(())
    }

    /// A view that a push has left out keeps null values and statuses.
    fn fill_served_values(&self, log: &DecisionLog, record: &mut SinkRecord, served: &ServedCall<'_>, row: usize) {
        let mut flags = serde_json::Map::new();
        for view in &self.sink.views {
            let Some(at) = served.selections.iter().position(|selection| selection.view == view.view) else { continue };
            let answer = served.answers[at][row];
            record.offsets.raise(answer.token);

            let wanted = view.current.results.iter().zip(view.current.slots.iter().copied());
            for (result, slot) in wanted {
                let Some(place) = served.selections[at].index_of(*result) else { continue };
                let reading = answer.readings.at(place).to_reading();
                // Later slots only serve conditions.
                if slot < self.sink.columns {
                    record.values[DecisionLog::status_slot(slot)] = Value::Text(reading.status.name().into());
                    let all = [
                        (reading.rounded || answer.context.edge == EdgePrecision::Rounded, "rounded"),
                        (reading.inexact_input, "inexact_input"),
                        (reading.partial_coverage, "partial_coverage"),
                    ];
                    let set = Vec::from_iter(all.into_iter().filter_map(|(is_set, name)| is_set.then_some(name)));
                    if !set.is_empty() {
                        let name = &self.sink.slots[slot].name[DecisionLog::SERVED.len()..];
                        flags.insert(name.to_owned(), set.into());
                    }
                }
                self.fill_slot(record, slot, reading);
            }
        }
        if !flags.is_empty() {
            record.values[log.flags] = Value::Text(serde_json::Value::Object(flags).to_string().into());
        }
    }
}

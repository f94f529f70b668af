//! The JSON requests (`instances`) and responses (`predictions`) of TensorFlow Serving, MLflow and version 1 of
//! KServe's protocol.

use std::fmt::Write;

use featuregrid_actors::sinks::SinkBatch;
use featuregrid_protocol::plan::ResultType;
use featuregrid_protocol::plan::sink::ModelPlan;
use featuregrid_protocol::value::Value;
use serde_json::Value as Json;

use super::{choose_output, flatten};

/// Encodes each record as an object of named inputs, or as a flat array if the model takes a matrix. Decimals are
/// written as JSON numbers, which is what a model expects.
pub(super) fn request(model: &ModelPlan, batch: &SinkBatch) -> String {
    let is_named = model.matrix.is_none();
    let instances = batch.records.iter().map(|record| {
        let mut text = String::new();
        for slot in &model.inputs {
            let value = &record.values[*slot];
            // Each member is written after a comma. In a matrix, a vector is spread over one column per number.
            let _ = match batch.sink.slots[*slot].of {
                _ if is_named => write!(text, ",\"{}\":{value}", batch.sink.slots[*slot].name),
                ResultType::Vector(length) if *value == Value::Null => text.write_str(&",null".repeat(length.into())),
                ResultType::Vector(_) => write!(text, ",{}", value.to_string().trim_matches(['[', ']'])),
                _ => write!(text, ",{value}"),
            };
        }

        let members = text.trim_start_matches(',');
        if is_named { format!("{{{members}}}") } else { format!("[{members}]") }
    });
    format!("{{\"instances\":[{}]}}", instances.collect::<Vec<_>>().join(","))
}

/// Extracts the numbers of the chosen output from a response. Returns `None` if there is no such output.
pub(super) fn numbers(model: &ModelPlan, answer: &Json) -> Option<Vec<f64>> {
    /// Selects the chosen output from an object of named outputs. Any other value is the output itself.
    fn output<'j>(model: &ModelPlan, json: &'j Json) -> Option<&'j Json> {
        let Some(outputs) = json.as_object() else { return Some(json) };
        choose_output(model, outputs.iter().map(|(name, value)| (name.as_str(), value)))
    }

    let mut numbers = Vec::new();
    // Outputs are named for the whole batch, or in each prediction.
    for prediction in output(model, answer.get("predictions")?)?.as_array()? {
        flatten(output(model, prediction)?, &mut numbers)?;
    }
    Some(numbers)
}

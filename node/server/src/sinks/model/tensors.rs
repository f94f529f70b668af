//! The tensors of the Open Inference Protocol, and their JSON form.

use featuregrid_actors::sinks::SinkBatch;
use featuregrid_actors::sinks::encode::to_float;
use featuregrid_protocol::expression::ValueType;
use featuregrid_protocol::plan::ResultType;
use featuregrid_protocol::plan::sink::{ModelPlan, TensorType};
use featuregrid_protocol::value::Value;
use serde_json::{Value as Json, json};

use super::{choose_output, flatten};

/// `InferInputTensor` and `InferOutputTensor`, which have the same fields.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct ModelTensor {
    #[prost(string, tag = "1")]
    pub(super) name: String,
    #[prost(string, tag = "2")]
    pub(super) datatype: String,
    #[prost(int64, repeated, tag = "3")]
    shape: Vec<i64>,
    #[prost(message, required, tag = "5")]
    contents: TensorContents,
}

/// The values of a tensor. Only the list for its data type is filled.
#[derive(Clone, PartialEq, prost::Message)]
struct TensorContents {
    #[prost(bool, repeated, tag = "1")]
    bools: Vec<bool>,
    #[prost(int32, repeated, tag = "2")]
    int32: Vec<i32>,
    #[prost(int64, repeated, tag = "3")]
    int64: Vec<i64>,
    #[prost(uint32, repeated, tag = "4")]
    uint32: Vec<u32>,
    #[prost(uint64, repeated, tag = "5")]
    uint64: Vec<u64>,
    #[prost(float, repeated, tag = "6")]
    fp32: Vec<f32>,
    #[prost(double, repeated, tag = "7")]
    fp64: Vec<f64>,
    #[prost(bytes = "vec", repeated, tag = "8")]
    texts: Vec<Vec<u8>>,
}

impl ModelTensor {
    pub(super) fn numbers(&self) -> Vec<f64> {
        let TensorContents { bools, int32, int64, uint32, uint64, fp32, fp64, .. } = &self.contents;
        bools
            .iter()
            .map(|truth| f64::from(*truth))
            .chain(int32.iter().map(|number| f64::from(*number)))
            .chain(uint32.iter().map(|number| f64::from(*number)))
            .chain(int64.iter().map(|number| *number as f64))
            .chain(uint64.iter().map(|number| *number as f64))
            .chain(fp32.iter().map(|number| f64::from(*number)))
            .chain(fp64.iter().copied())
            .collect()
    }
}

/// Builds the input tensors, with one row per record. Null becomes NaN or the empty text, and a vector takes one column
/// for each of its numbers.
pub(super) fn inputs(model: &ModelPlan, batch: &SinkBatch) -> Vec<ModelTensor> {
    // Either all inputs form one named matrix, or each is a tensor of its own.
    match &model.matrix {
        Some(name) => vec![input_tensor(model, batch, name, &model.inputs)],
        None => model
            .inputs
            .iter()
            .map(|slot| input_tensor(model, batch, &batch.sink.slots[*slot].name, &[*slot]))
            .collect(),
    }
}

/// Builds one tensor from the values at `slots` of each record. A slot is the index of a value in a record, and
/// `batch.sink.slots[slot].of` is its type. The first slot decides whether the tensor holds texts or numbers.
///
/// For example, three records with a scalar and a vector of four numbers make a tensor of 3 rows and 5 columns.
fn input_tensor(model: &ModelPlan, batch: &SinkBatch, name: &str, slots: &[usize]) -> ModelTensor {
    let values = batch.records.iter().flat_map(|record| slots.iter().map(|slot| &record.values[*slot]));
    let width =
        |slot: &usize| if let ResultType::Vector(length) = batch.sink.slots[*slot].of { length.into() } else { 1 };
    let numbers = batch
        .records
        .iter()
        .flat_map(|record| slots.iter().flat_map(move |slot| numbers_of(&record.values[*slot], width(slot))));
    let text = |value: &Value| if let Value::Text(text) = value { text.as_bytes().to_vec() } else { Vec::new() };

    let empty = TensorContents::default();
    let (datatype, contents) = match (batch.sink.slots[slots[0]].of, model.datatype) {
        (ResultType::Scalar(ValueType::Text), _) => {
            ("BYTES", TensorContents { texts: values.map(text).collect(), ..empty })
        }
        (_, TensorType::Fp32) => {
            ("FP32", TensorContents { fp32: numbers.map(|number| number as f32).collect(), ..empty })
        }
        (_, TensorType::Fp64) => ("FP64", TensorContents { fp64: numbers.collect(), ..empty }),
    };
    ModelTensor {
        name: name.to_owned(),
        datatype: datatype.to_owned(),
        shape: vec![batch.records.len() as i64, slots.iter().map(width).sum::<usize>() as i64],
        contents,
    }
}

/// The `width` numbers of one value. A null vector becomes that many NaNs.
fn numbers_of(value: &Value, width: usize) -> impl Iterator<Item = f64> {
    (0..width).map(move |at| match value {
        Value::Vector(vector) => f64::from(vector[at]),
        scalar => to_float(scalar).unwrap_or(f64::NAN),
    })
}

/// Encodes tensors as a JSON request. JSON has no NaN, so NaN becomes null again.
pub(super) fn json_request(id: &str, inputs: &[ModelTensor]) -> String {
    let inputs = inputs.iter().map(|tensor| {
        let texts = tensor.contents.texts.iter().map(|text| json!(String::from_utf8_lossy(text)));
        let data: Json = tensor.numbers().into_iter().map(Json::from).chain(texts).collect();
        json!({ "name": tensor.name, "datatype": tensor.datatype, "shape": tensor.shape, "data": data })
    });
    json!({ "id": id, "inputs": inputs.collect::<Json>() }).to_string()
}

/// The numbers of the model's output tensor in a JSON reply, or `None` if the reply has no such tensor of numbers.
pub(super) fn json_numbers(model: &ModelPlan, answer: &Json) -> Option<Vec<f64>> {
    let outputs =
        answer["outputs"].as_array()?.iter().map(|output| (output["name"].as_str().unwrap_or_default(), output));
    let mut numbers = Vec::new();
    flatten(choose_output(model, outputs)?.get("data")?, &mut numbers).map(|()| numbers)
}

//! The model that a sink asks for a prediction.
//!
//! A sink exports records of feature values. A `SlotIndex` is the position of one value in such a record.

use super::SlotIndex;
use crate::time::Span;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ModelPlan {
    /// The sink that declares the model. Sinks derived from that sink share its predictions.
    pub sink: String,
    /// The name of a connection in the node settings.
    pub connection: String,
    pub protocol: ModelProtocol,
    /// The path after the URL of the connection; with gRPC, the name of the model.
    pub target: String,
    /// The columns that are sent to the model, in the order that the model expects.
    pub inputs: Vec<SlotIndex>,
    /// If set, the inputs are one matrix of this name with a row per record. Otherwise each is sent under its name.
    pub matrix: Option<String>,
    pub datatype: TensorType,
    /// The output to use, if the model has several.
    pub output: Option<String>,
    /// The element to use, if the output has several per record.
    pub index: Option<usize>,
    /// The slot that receives the prediction.
    pub prediction: SlotIndex,
    /// The maximum number of records per request.
    pub batch: usize,
    /// The maximum number of concurrent requests.
    pub in_flight: usize,
    pub timeout: Span,
    /// How long failed requests are retried, measured from the evaluation of the record.
    pub retry_for: Span,
    pub on_error: ModelErrorPolicy,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ModelProtocol {
    /// JSON with `instances` and `predictions`.
    Instances,
    /// The Open Inference Protocol.
    InferenceHttp,
    InferenceGrpc,
}

/// The type of numbers in the Open Inference Protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TensorType {
    Fp32,
    Fp64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ModelErrorPolicy {
    /// The record is stored as a dead letter instead of being sent.
    DeadLetter,
    /// The record is sent with a null prediction.
    Emit,
}

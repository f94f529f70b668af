//! Parses the `model` of a sink: the inference server that scores each record before it is sent.

use super::options::NO_ADDRESS;
use crate::definition::draft::words;
use crate::definition::shape::{SectionKeys, YamlSection};
use crate::diagnostics::errors::ErrorCollector;
use crate::diagnostics::location::{LocatedText, TextLocation};
use crate::limits::SERVICE_ENTRIES_MAX;
use crate::plan::sink::{ModelErrorPolicy, ModelPlan, ModelProtocol, TensorType};
use crate::time::Span;
use crate::yaml::YamlNode;

pub(in crate::definition) const MODEL: SectionKeys = SectionKeys {
    known: &[
        "connection",
        "protocol",
        "path",
        "name",
        "inputs",
        "matrix",
        "datatype",
        "output",
        "index",
        "batch",
        "in_flight",
        "timeout",
        "retry_for",
        "on_error",
    ],
    unsupported: NO_ADDRESS,
};

#[derive(Debug)]
pub(in crate::definition) struct ModelDraft {
    pub(in crate::definition) at: TextLocation,
    /// The model's settings. `inputs` and `prediction` are placeholders until the columns of the record are numbered.
    pub(in crate::definition) plan: ModelPlan,
    /// The columns to send to the model; `None` selects all features.
    pub(in crate::definition) inputs: Option<Vec<LocatedText>>,
}

pub(super) fn read(
    node: &YamlNode,
    owner: String,
    sink: &LocatedText,
    errors: &mut ErrorCollector,
) -> Option<ModelDraft> {
    let section = YamlSection::with_keys(node, node.at, owner, &MODEL, errors)?;
    let protocols = [
        ("instances", ModelProtocol::Instances),
        ("oip_http", ModelProtocol::InferenceHttp),
        ("oip_grpc", ModelProtocol::InferenceGrpc),
    ];
    let protocol = section.choice("protocol", &protocols, errors);
    let [name, matrix, output] = ["name", "matrix", "output"].map(|key| Some(section.text(key, errors)?.value));

    // gRPC selects the model by `name`, and the HTTP protocols by `path`. The other of the two keys is an error.
    let (target, used, unused) = if protocol == ModelProtocol::InferenceGrpc {
        section.require("name", "name: fraud", errors);
        (name.unwrap_or_default(), "name", "path")
    } else {
        (section.url_path(errors), "path", "name")
    };
    if let Some(node) = section.get(unused) {
        errors
            .add(node.at, format!("{}: this protocol selects the model by `{used}`; remove it", section.label(unused)));
    }

    let policies = [("dead_letter", ModelErrorPolicy::DeadLetter), ("emit", ModelErrorPolicy::Emit)];
    let retry_for = section.span("retry_for", Span::millis(100)..=Span::seconds(3600), errors);
    let plan = ModelPlan {
        sink: sink.value.clone(),
        protocol,
        target,
        inputs: Vec::new(),
        matrix,
        datatype: section.choice("datatype", &[("FP64", TensorType::Fp64), ("FP32", TensorType::Fp32)], errors),
        output,
        index: section.count("index", 0..=65_535, errors),
        prediction: 0,
        batch: section.count("batch", 1..=1000, errors).unwrap_or(64),
        in_flight: section.count("in_flight", 1..=256, errors).unwrap_or(8),
        timeout: section.timeout(Span::seconds(1), errors),
        retry_for: retry_for.map_or(Span::seconds(10), |span| span.value),
        on_error: section.choice("on_error", &policies, errors),
        connection: section.connection(errors)?,
    };

    let inputs = section.get("inputs");
    let inputs = inputs.and_then(|node| words(node, &section.label("inputs"), "[amount]", SERVICE_ENTRIES_MAX, errors));
    Some(ModelDraft { at: node.at, plan, inputs })
}

//! The call `ModelInfer` of the Open Inference Protocol, with the fields that a sink uses.

use anyhow::Context;
use featuregrid_actors::sinks::SinkError;
use featuregrid_protocol::limits::SINK_RECORD_BYTES_MAX;
use featuregrid_protocol::plan::sink::ModelPlan;
use hyper::http::uri::PathAndQuery;
use tonic::client::Grpc;
use tonic::transport::{Certificate, Channel, ClientTlsConfig, Endpoint};
use tonic::{Code, Request, Status};
use tonic_prost::ProstCodec;

use super::choose_output;
use super::tensors::ModelTensor;
use crate::sinks::{SinkSettings, duration, excerpt, unavailable};

const METHOD: &str = "/inference.GRPCInferenceService/ModelInfer";

#[derive(Clone, PartialEq, prost::Message)]
struct InferRequest {
    #[prost(string, tag = "1")]
    model_name: String,
    #[prost(string, tag = "3")]
    id: String,
    #[prost(message, repeated, tag = "5")]
    inputs: Vec<ModelTensor>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct InferResponse {
    #[prost(message, repeated, tag = "5")]
    outputs: Vec<ModelTensor>,
    /// If present, the little-endian contents of each output. Triton always answers in this form.
    #[prost(bytes = "vec", repeated, tag = "6")]
    raw_outputs: Vec<Vec<u8>>,
}

pub(super) struct InferenceChannel {
    channel: Channel,
    authorization: Option<String>,
}

impl InferenceChannel {
    pub(super) fn new(settings: &SinkSettings, model: &ModelPlan) -> anyhow::Result<Self> {
        let connection = settings.connection(&model.connection, "http")?;
        let mut endpoint = Endpoint::from_shared(connection.url.clone())
            .with_context(|| format!("connections.{}.url", model.connection))?;
        if connection.url.starts_with("https") {
            endpoint = endpoint.tls_config(match connection.read_authorities()? {
                Some(pem) => ClientTlsConfig::new().ca_certificate(Certificate::from_pem(pem)),
                None => ClientTlsConfig::new().with_enabled_roots(),
            })?;
        }
        let channel = endpoint.connect_timeout(std::time::Duration::from_secs(2)).connect_lazy();
        Ok(Self { channel, authorization: connection.authorization() })
    }

    /// The first header is also the id of the request. `None` if the output is missing or has no numbers.
    pub(super) async fn infer(
        &self,
        model: &ModelPlan,
        headers: Vec<(&'static str, String)>,
        inputs: Vec<ModelTensor>,
    ) -> Result<Option<Vec<f64>>, SinkError> {
        let mut request =
            Request::new(InferRequest { model_name: model.target.clone(), id: headers[0].1.clone(), inputs });
        for (name, value) in headers.into_iter().chain(self.authorization.clone().map(|value| ("authorization", value)))
        {
            request.metadata_mut().insert(name, value.parse().map_err(unavailable)?);
        }
        let call = async {
            let mut client = Grpc::new(self.channel.clone()).max_decoding_message_size(SINK_RECORD_BYTES_MAX);
            client.ready().await.map_err(|error| Status::unavailable(error.to_string()))?;
            client.unary(request, PathAndQuery::from_static(METHOD), ProstCodec::default()).await
        };
        let answer = tokio::time::timeout(duration(model.timeout), call).await;
        let answer =
            answer.unwrap_or_else(|_| Err(Status::deadline_exceeded(format!("no answer within {}", model.timeout))));
        let InferResponse { outputs, raw_outputs } = answer.map_err(|status| explain(model, &status))?.into_inner();
        let chosen = choose_output(model, outputs.iter().enumerate().map(|(at, output)| (output.name.as_str(), at)));
        Ok(chosen.and_then(|at| match raw_outputs.get(at) {
            Some(bytes) => raw_numbers(&outputs[at].datatype, bytes),
            None => Some(outputs[at].numbers()),
        }))
    }
}

fn explain(model: &ModelPlan, status: &Status) -> SinkError {
    let why = excerpt(&format!("connection `{}`: {:?}: {}", model.connection, status.code(), status.message()));
    if status.code() == Code::InvalidArgument { SinkError::refused(why) } else { SinkError::Unavailable(why) }
}

fn raw_numbers(datatype: &str, bytes: &[u8]) -> Option<Vec<f64>> {
    fn each<const N: usize>(bytes: &[u8], convert: fn([u8; N]) -> f64) -> Option<Vec<f64>> {
        Some(bytes.as_chunks().0.iter().copied().map(convert).collect())
    }
    match datatype {
        "FP64" => each(bytes, f64::from_le_bytes),
        "FP32" => each(bytes, |bytes| f32::from_le_bytes(bytes).into()),
        "INT64" => each(bytes, |bytes| i64::from_le_bytes(bytes) as f64),
        "INT32" => each(bytes, |bytes| i32::from_le_bytes(bytes).into()),
        "BOOL" => each(bytes, |[byte]| byte.into()),
        _ => None,
    }
}

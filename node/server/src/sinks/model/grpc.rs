//! The call `ModelInfer` of the Open Inference Protocol, with the fields that a sink uses.

use std::error::Error as _;

use anyhow::Context;
use featuregrid_actors::sinks::SinkError;
use featuregrid_base::http_client::AGENT;
use featuregrid_protocol::limits::SINK_RECORD_BYTES_MAX;
use featuregrid_protocol::plan::sink::ModelPlan;
use half::{bf16, f16};
use hyper::http::uri::PathAndQuery;
use parking_lot::Mutex;
use tonic::client::Grpc;
use tonic::metadata::MetadataMap;
use tonic::transport::{Certificate, Channel, ClientTlsConfig, Endpoint};
use tonic::{Code, Request, Status};
use tonic_prost::ProstCodec;

use super::choose_output;
use super::tensors::ModelTensor;
use crate::sinks::connection::ConnectionSettings;
use crate::sinks::{SinkSettings, excerpt, unavailable};

const METHOD: &str = "/inference.GRPCInferenceService/ModelInfer";
/// After this many consecutive timeouts, the connection is assumed dead. Pings would detect that too, but servers close
/// connections that send them often.
const TIMEOUTS_MAX: u32 = 3;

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
    endpoint: Endpoint,
    connection: ConnectionSettings,
    /// The current channel, with its number of consecutive timeouts.
    channel: Mutex<Option<(Channel, u32)>>,
}

impl InferenceChannel {
    pub(super) fn new(settings: &SinkSettings, model: &ModelPlan) -> anyhow::Result<Self> {
        let connection = settings.connection(&model.connection, "http")?;
        // Fail early if the headers are invalid. Each request builds them again.
        connection.http_headers().with_context(|| format!("connections.{}", model.connection))?;
        let mut endpoint = Endpoint::from_shared(connection.url.clone())
            .with_context(|| format!("connections.{}.url", model.connection))?;
        if connection.url.starts_with("https") {
            endpoint = endpoint.tls_config(match connection.read_authorities()? {
                Some(pem) => ClientTlsConfig::new().ca_certificate(Certificate::from_pem(pem)),
                None => ClientTlsConfig::new().with_enabled_roots(),
            })?;
        }

        Ok(Self {
            endpoint: endpoint.user_agent(AGENT)?.connect_timeout(std::time::Duration::from_secs(2)),
            connection: connection.clone(),
            channel: Mutex::default(),
        })
    }

    fn channel(&self) -> Channel {
        let connect = || match self.connection.proxy.clone() {
            Some(proxy) => {
                self.endpoint.connect_with_connector_lazy(tower::service_fn(move |target| proxy.clone().tunnel(target)))
            }
            None => self.endpoint.connect_lazy(),
        };

        let mut current = self.channel.lock();
        if current.as_ref().is_some_and(|(_, timeouts)| *timeouts >= TIMEOUTS_MAX) {
            *current = None;
        }
        let (channel, _) = current.get_or_insert_with(|| (connect(), 0));
        channel.clone()
    }

    /// Calls the model, and returns the numbers of the chosen output, or `None` if that output is missing. The first
    /// header is also used as the id of the request.
    pub(super) async fn infer(
        &self,
        model: &ModelPlan,
        headers: Vec<(&'static str, String)>,
        inputs: Vec<ModelTensor>,
    ) -> Result<Option<Vec<f64>>, SinkError> {
        let mut request =
            Request::new(InferRequest { model_name: model.target.clone(), id: headers[0].1.clone(), inputs });
        *request.metadata_mut() = MetadataMap::from_headers(self.connection.http_headers().map_err(unavailable)?);
        for (name, value) in headers {
            request.metadata_mut().insert(name, value.parse().map_err(unavailable)?);
        }

        let call = async {
            let mut client = Grpc::new(self.channel()).max_decoding_message_size(SINK_RECORD_BYTES_MAX);
            client.ready().await.map_err(|error| Status::unavailable(error.to_string()))?;
            client.unary(request, PathAndQuery::from_static(METHOD), ProstCodec::default()).await
        };
        let answer = tokio::time::timeout(model.timeout.to_duration(), call).await;
        if let Some((_, timeouts)) = &mut *self.channel.lock() {
            *timeouts = if answer.is_ok() { 0 } else { *timeouts + 1 };
        }

        let answer =
            answer.unwrap_or_else(|_| Err(Status::deadline_exceeded(format!("no response within {}", model.timeout))));
        let InferResponse { outputs, raw_outputs } = answer.map_err(|status| explain(model, &status))?.into_inner();

        let chosen = choose_output(model, outputs.iter().enumerate().map(|(at, output)| (output.name.as_str(), at)));
        let Some(at) = chosen else { return Ok(None) };
        let ModelTensor { name, datatype, .. } = &outputs[at];
        let numbers = match raw_outputs.get(at) {
            Some(bytes) => raw_numbers(datatype, bytes),
            None if datatype == "BYTES" => None,
            None => Some(outputs[at].numbers()),
        };
        let why = || format!("the output `{name}` of the model has the type {datatype}; choose a numeric `output`");
        numbers.map(Some).ok_or_else(|| unavailable(why()))
    }
}

fn explain(model: &ModelPlan, status: &Status) -> SinkError {
    let why = excerpt(&format!("connection `{}`: {:?}: {}", model.connection, status.code(), status.message()));
    match status.code() {
        Code::InvalidArgument => SinkError::refused(why),
        // A status with a source is a connection error rather than an answer from the model.
        Code::Internal | Code::Unknown if status.source().is_none() => SinkError::Internal(why),
        _ => SinkError::Unavailable(why),
    }
}

fn raw_numbers(datatype: &str, bytes: &[u8]) -> Option<Vec<f64>> {
    fn each<const N: usize>(bytes: &[u8], convert: fn([u8; N]) -> f64) -> Option<Vec<f64>> {
        Some(bytes.as_chunks().0.iter().copied().map(convert).collect())
    }
    match datatype {
        "FP64" => each(bytes, f64::from_le_bytes),
        "FP32" => each(bytes, |bytes| f32::from_le_bytes(bytes).into()),
        "FP16" => each(bytes, |bytes| f16::from_le_bytes(bytes).into()),
        "BF16" => each(bytes, |bytes| bf16::from_le_bytes(bytes).into()),
        "INT64" => each(bytes, |bytes| i64::from_le_bytes(bytes) as f64),
        "INT32" => each(bytes, |bytes| i32::from_le_bytes(bytes).into()),
        "INT16" => each(bytes, |bytes| i16::from_le_bytes(bytes).into()),
        "INT8" => each(bytes, |bytes| i8::from_le_bytes(bytes).into()),
        "UINT64" => each(bytes, |bytes| u64::from_le_bytes(bytes) as f64),
        "UINT32" => each(bytes, |bytes| u32::from_le_bytes(bytes).into()),
        "UINT16" => each(bytes, |bytes| u16::from_le_bytes(bytes).into()),
        "UINT8" | "BOOL" => each(bytes, |[byte]| byte.into()),
        _ => None,
    }
}

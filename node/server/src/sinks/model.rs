//! Runs model inference for a sink, with one predicted number per record. The request has JSON `instances`, or the
//! `tensors` of the Open Inference Protocol over HTTP or `grpc`.

mod grpc;
mod instances;
mod tensors;

use featuregrid_actors::sinks::{SinkBatch, SinkError};
use featuregrid_protocol::plan::sink::{ModelPlan, ModelProtocol};
use serde_json::Value as Json;
use tokio::sync::OnceCell;

use super::http_endpoint::{EndpointRole, HttpEndpoint, idempotency_key};
use super::{SinkContext, unavailable};

#[derive(Default)]
pub(super) struct ModelClient {
    http: OnceCell<HttpEndpoint>,
    grpc: OnceCell<grpc::InferenceChannel>,
}

impl ModelClient {
    pub(super) async fn predict(&self, context: &SinkContext, batch: &SinkBatch) -> Result<Vec<f64>, SinkError> {
        let Some(model) = &batch.sink.model else { unreachable!("only a sink with a model asks for predictions") };
        let mut headers = vec![idempotency_key(&model.sink, batch.records.iter().map(|record| &**record))];
        headers.extend(batch.records.iter().find_map(|record| Some(("traceparent", record.traceparent.clone()?))));

        context.check_rights(batch)?;
        let numbers = match model.protocol {
            ModelProtocol::Instances => {
                let answer = self.post(context, model, headers, instances::request(model, batch)).await?;
                instances::numbers(model, &answer)
            }
            ModelProtocol::InferenceHttp => {
                // The idempotency key is also the id of the request.
                let request = tensors::json_request(&headers[0].1, &tensors::inputs(model, batch));
                tensors::json_numbers(model, &self.post(context, model, headers, request).await?)
            }
            ModelProtocol::InferenceGrpc => {
                let channel =
                    self.grpc.get_or_try_init(|| async { grpc::InferenceChannel::new(&context.settings, model) });
                channel.await.map_err(unavailable)?.infer(model, headers, tensors::inputs(model, batch)).await?
            }
        };

        let numbers = numbers
            .ok_or_else(|| unavailable("the model's response has no numeric output; check `protocol` and `output`"))?;
        let predictions = select(&numbers, batch.records.len(), model.index)?;
        context.health.sampler.sample_model_inputs(&context.services.router.plan(), batch);
        Ok(predictions)
    }

    async fn post(
        &self,
        context: &SinkContext,
        model: &ModelPlan,
        headers: Vec<(&'static str, String)>,
        body: String,
    ) -> Result<Json, SinkError> {
        let endpoint = self.http.get_or_try_init(|| async {
            HttpEndpoint::new(EndpointRole::Model, &context.settings, &model.connection, &model.target, model.timeout)
        });
        let answer = endpoint.await.map_err(unavailable)?.post(headers, body.into()).await?;
        let answer = answer.ok_or_else(|| SinkError::refused("the model's response is larger than 1 MiB"))?;
        // A single bad record can make a Python model write `NaN`, which is not JSON. So the error is `refused`, which
        // blames the records, rather than `unavailable`, which would retry them.
        serde_json::from_slice(&answer)
            .map_err(|error| SinkError::refused(format!("the model's response is not JSON: {error}")))
    }
}

/// Selects one prediction per record. `numbers` must have equally many elements for each record, of which `index`
/// chooses one.
fn select(numbers: &[f64], records: usize, index: Option<usize>) -> Result<Vec<f64>, SinkError> {
    let width = numbers.len() / records;
    let has_selectable_number = match index {
        Some(index) => index < width,
        None => width == 1,
    };
    if width * records != numbers.len() || !has_selectable_number {
        let advice = "it must return one number per record, or enough per record for `index` to select one";
        return Err(unavailable(format!(
            "the model returned {} numbers for {records} records; {advice}",
            numbers.len()
        )));
    }

    let selected = numbers.iter().skip(index.unwrap_or(0)).step_by(width);
    // Adding zero turns -0 into 0, as expressions expect.
    let finite = selected.map(|number| number.is_finite().then_some(number + 0.0)).collect::<Option<_>>();
    finite.ok_or_else(|| SinkError::refused("the prediction is not a finite number"))
}

/// Appends the numbers in nested arrays, in order. Returns `None` if there is a string or an object.
fn flatten(json: &Json, numbers: &mut Vec<f64>) -> Option<()> {
    match json {
        Json::Array(items) => {
            for item in items {
                flatten(item, numbers)?;
            }
        }
        Json::Bool(truth) => numbers.push((*truth).into()),
        Json::Null => numbers.push(f64::NAN),
        other => numbers.push(other.as_f64()?),
    }
    Some(())
}

/// The output of the configured name, or else the only one.
fn choose_output<'n, T>(model: &ModelPlan, outputs: impl Iterator<Item = (&'n str, T)>) -> Option<T> {
    let mut named = outputs.filter(|(name, _)| model.output.as_ref().is_none_or(|wanted| wanted == name));
    let (_, output) = named.next()?;
    let is_unique = named.next().is_none();
    is_unique.then_some(output)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_of_another_shape_is_never_spread_over_the_records() {
        assert_eq!(select(&[0.1, 0.9, 0.3, 0.7], 2, Some(1)), Ok(vec![0.9, 0.7]));
        for (numbers, index) in [(0, None), (1, None), (3, Some(0)), (4, None), (4, Some(2))] {
            assert!(
                matches!(select(&vec![0.5; numbers], 2, index), Err(SinkError::Unavailable(_))),
                "{numbers} {index:?}"
            );
        }
        assert!(matches!(select(&[0.5, f64::NAN], 2, None), Err(SinkError::Permanent(..))));
    }
}

//! Posts records as JSON. Requests run in parallel, but those of one key one after the other.

use featuregrid_actors::sinks::encode::body::BodyEncoder;
use featuregrid_actors::sinks::encode::{headers, json, revision};
use featuregrid_actors::sinks::{DeliveryOutcome, SinkBatch, SinkError};
use featuregrid_protocol::key::KeyHash;
use featuregrid_protocol::plan::sink::{HttpDestination, SinkPlan};
use featuregrid_protocol::sinks::SinkRecord;
use futures_util::future::join_all;
use tokio::sync::OnceCell;

use super::check_size;
use crate::sinks::SinkContext;
use crate::sinks::http_endpoint::{EndpointRole, HttpEndpoint, idempotency_key};

/// The endpoint and the encoder of the optional body template, both created on first use.
#[derive(Default)]
pub(super) struct HttpSink(OnceCell<(HttpEndpoint, Option<BodyEncoder>)>);

impl HttpSink {
    pub(super) async fn send(
        &self,
        context: &SinkContext,
        to: &HttpDestination,
        batch: &SinkBatch,
    ) -> anyhow::Result<Vec<DeliveryOutcome>> {
        let prepare = || async {
            let endpoint =
                HttpEndpoint::new(EndpointRole::Destination, &context.settings, &to.connection, &to.path, to.timeout)?;
            anyhow::Ok((endpoint.with_headers(&to.headers)?, to.body.as_ref().map(BodyEncoder::new)))
        };
        let (endpoint, template) = self.0.get_or_try_init(prepare).await?;

        let bodies = batch.records.iter().map(|record| match template {
            Some(template) => template.encode(&batch.sink, record),
            None => encode(&batch.sink, record, to.batch > 1),
        });
        let bodies: Vec<_> = bodies.collect();
        let mut outcomes: Vec<_> = bodies.iter().map(|body| check_size(body.len())).collect();

        // All records of a key go to the same queue, which preserves their order.
        let parallel = queue_count(to);
        let mut queues = vec![Vec::new(); parallel];
        for (at, record) in batch.records.iter().enumerate().filter(|(at, _)| outcomes[*at].is_ok()) {
            queues[KeyHash::of(&record.key).0 as usize % parallel].push(at);
        }

        let requests = Requests { context, endpoint, to, batch, bodies };
        let posted = join_all(queues.into_iter().map(|queue| requests.post_in_order(queue))).await;
        for (at, outcome) in posted.into_iter().flatten() {
            outcomes[at] = outcome;
        }
        Ok(outcomes)
    }
}

/// How many queues post in parallel. A rate limit assumes full requests, and a single queue fills its requests best.
fn queue_count(to: &HttpDestination) -> usize {
    let is_rate_limited = to.spacing.is_some();
    let records_per_request = to.batch;
    if is_rate_limited && records_per_request > 1 { 1 } else { to.in_flight }
}

struct Requests<'a> {
    context: &'a SinkContext,
    endpoint: &'a HttpEndpoint,
    to: &'a HttpDestination,
    batch: &'a SinkBatch,
    bodies: Vec<Vec<u8>>,
}

impl Requests<'_> {
    /// Posts the records with these indexes in order. After a failure that will be retried, the later requests are
    /// skipped.
    async fn post_in_order(&self, queue: Vec<usize>) -> Vec<(usize, DeliveryOutcome)> {
        let mut outcomes = Vec::new();
        let mut last = Ok(());
        for records in queue.chunks(self.to.batch) {
            let will_be_retried = matches!(last, Err(SinkError::Unavailable(_)));
            if !will_be_retried {
                last = self.post(records).await;
            }
            outcomes.extend(records.iter().map(|at| (*at, last.clone())));
        }
        outcomes
    }

    async fn post(&self, indexes: &[usize]) -> DeliveryOutcome {
        let SinkBatch { sink, records, .. } = self.batch;
        let mut all_headers = vec![idempotency_key(&sink.name, indexes.iter().map(|at| &*records[*at]))];
        let mut body = indexes.iter().map(|at| &self.bodies[*at][..]).collect::<Vec<_>>().join(&b',');
        if self.to.batch > 1 {
            body = [b"[", &body[..], b"]"].concat();
        } else {
            all_headers.extend(headers(&self.context.services.router.plan(), sink, &records[indexes[0]]));
        }

        // The node may have lost the ownership of the batch's key ranges meanwhile.
        self.context.check_rights(self.batch)?;
        self.endpoint.post(all_headers, body).await.map(drop)
    }
}

/// Encodes a record as JSON. An element of an array has no headers of its own, so its id and revision are added as
/// fields.
fn encode(sink: &SinkPlan, record: &SinkRecord, is_element: bool) -> Vec<u8> {
    let mut body = Vec::new();
    json::write_record(sink.columns(), &record.values, &mut body);
    if is_element {
        // Remove the closing brace, to append fields.
        body.pop();
        let revision = serde_json::json!(revision(record));
        body.extend(
            format!(r#","featuregrid-id":"{}/{}","featuregrid-revision":{revision}}}"#, sink.name, record.id).bytes(),
        );
    }
    body
}

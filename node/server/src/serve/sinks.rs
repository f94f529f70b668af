//! The `featuregrid.v1.Sinks` service: lists sinks, previews and resends their records, and lists and replays their
//! dead letters.
//!
//! A *resend* makes a sink send records for all entities again, for example to fill an emptied Redis. The owner of each
//! key range does so for its keys. `summarize` sends a `SinkQuery` to all nodes and combines their answers. The query
//! can also carry the request for a resend.

use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::Arc;

use featuregrid_access::AccessRole;
use featuregrid_actors::sinks::SinkEvaluator;
use featuregrid_actors::sinks::encode::json;
use featuregrid_base::clock;
use featuregrid_base::error::ClassifiedError;
use featuregrid_protocol::diagnostics::quotation::QuotationPolicy;
use featuregrid_protocol::limits::KEY_PART_BYTES_MAX;
use featuregrid_protocol::plan::ObjectKind;
use featuregrid_protocol::sinks::SinkFailure;
use featuregrid_protocol::value::Value;
use featuregrid_protocol::wire::v1::{self, sinks_server::Sinks};
use futures_util::TryStreamExt;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status};

use super::rights::CallerRights;
use super::security::quotation_policy;
use super::service::read_status;
use crate::cluster::peers::SinkQuery;
use crate::node::Node;

pub(super) struct SinkService(pub(super) Arc<Node>);

type Reply<T> = Result<Response<T>, Status>;

#[tonic::async_trait]
impl Sinks for SinkService {
    async fn list_sinks(&self, request: Request<v1::ListSinksRequest>) -> Reply<v1::ListSinksResponse> {
        let query = SinkQuery::default();
        let (mut reply, left_in_store) = tokio::join!(
            self.0.sinks.summarize(&query, quotation_policy(&request)),
            self.0.sinks.ranges_left_to_resend()
        );

        let plan = self.0.router.plan();
        let rights = CallerRights::of(request.extensions(), &plan, &[AccessRole::Read, AccessRole::Operate]);
        reply.sinks.retain(|sink| rights.covers(ObjectKind::Sink, &sink.name));
        for sink in &mut reply.sinks {
            // Both the nodes and the stored request tell how many ranges remain. The resend is done only if both say 0.
            let stored_count = left_in_store.get(&sink.name).map_or(0, |ranges| *ranges as u32);
            sink.resending_ranges = sink.resending_ranges.max(stored_count);
        }
        Ok(Response::new(reply))
    }

    async fn show_sink_record(&self, request: Request<v1::ShowSinkRecordRequest>) -> Reply<v1::ShowSinkRecordResponse> {
        self.require(&request, &request.get_ref().sink)?;
        let v1::ShowSinkRecordRequest { sink: sink_name, keys } = request.into_inner();
        let evaluator = self.evaluator(&sink_name)?;
        let sink = &evaluator.sink;

        // A slot is the index of a value in the sink's records. Fill the slots of the join keys from the request.
        let slots: BTreeSet<usize> = sink.views.iter().flat_map(|view| view.keys.clone()).collect();
        let names: Vec<&str> = slots.iter().map(|slot| sink.slots[*slot].name.as_str()).collect();
        let mut record = evaluator.new_record(String::new(), Vec::new(), clock::wall());
        for (slot, name) in slots.iter().zip(&names) {
            match keys.get(*name) {
                Some(key) if key.len() <= KEY_PART_BYTES_MAX && keys.len() == names.len() => {
                    record.values[*slot] = Value::Text(key.as_str().into());
                }
                _ => {
                    let usage =
                        format!("sink `{}` needs exactly these keys: {}=VALUE", sink.name, names.join("=VALUE "));
                    return Err(Status::invalid_argument(usage));
                }
            }
        }

        self.0.sinks.fill_current(&evaluator, &mut record).await.map_err(read_status)?;
        Ok(Response::new(v1::ShowSinkRecordResponse { record: json::to_string(sink.columns(), &record.values) }))
    }

    async fn resend_sink(&self, request: Request<v1::ResendSinkRequest>) -> Reply<v1::ResendSinkResponse> {
        self.require(&request, &request.get_ref().sink)?;
        let name = request.into_inner().sink;
        let sink = Arc::clone(&self.evaluator(&name)?.sink);
        if !sink.follows_log() {
            return Err(Status::invalid_argument(format!("sink `{name}` logs calls, which cannot be sent again")));
        }

        // From format level 3 on, the request is stored, and so survives a change of owner.
        if self.0.sinks.stores_resends() {
            self.0
                .sinks
                .store_resend(&sink)
                .await
                .map_err(|error| error.context("the request may not have been stored"))?;
            // Any query makes the other nodes read the request.
            self.0.sinks.summarize(&SinkQuery::default(), QuotationPolicy::Hide).await;
            return Ok(Response::new(v1::ResendSinkResponse {}));
        }

        // Otherwise each node is asked directly. A summary has offsets only if all ranges have answered.
        let sinks =
            self.0.sinks.summarize(&SinkQuery { resend: Some(name.clone()) }, QuotationPolicy::Hide).await.sinks;
        if sinks.iter().any(|sink| sink.name == name && sink.offsets.is_empty()) {
            return Err(Status::unavailable("some ranges are changing owners and were skipped; run the command again"));
        }
        Ok(Response::new(v1::ResendSinkResponse {}))
    }

    type ListSinkDeadLettersStream = ReceiverStream<Result<v1::UndeliveredRecord, Status>>;

    async fn list_sink_dead_letters(
        &self,
        request: Request<v1::SinkDeadLetterFilter>,
    ) -> Reply<Self::ListSinkDeadLettersStream> {
        self.require(&request, &request.get_ref().sink)?;
        let filter = checked(request)?;
        // The dead letters of a removed sink can still be listed, so only a name that never existed is refused.
        let has_ever_existed =
            self.0.plans.history().iter().any(|activation| activation.plan.sink(&filter.sink).is_some());
        if !has_ever_existed {
            // The evaluator itself is not needed. Asking for it produces the usual error for an unknown sink.
            self.evaluator(&filter.sink)?;
        }

        let sinks = Arc::clone(&self.0.sinks);
        let (sender, receiver) = mpsc::channel(256);
        #[expect(clippy::disallowed_methods, reason = "the stream of one call")]
        tokio::spawn(async move {
            let forward = async {
                let mut objects = pin!(sinks.dead_letters(&filter).await?);
                while let Some(object) = objects.try_next().await? {
                    for dead in object {
                        if sender.send(Ok(dead)).await.is_err() {
                            return Ok(());
                        }
                    }
                }
                Ok::<_, ClassifiedError>(())
            };
            if let Err(error) = forward.await {
                let _ = sender.send(Err(error.into())).await;
            }
        });
        Ok(Response::new(receiver.into()))
    }

    async fn replay_sink_dead_letters(
        &self,
        request: Request<v1::SinkDeadLetterFilter>,
    ) -> Reply<v1::ReplaySinkDeadLettersResponse> {
        self.require(&request, &request.get_ref().sink)?;
        let filter = checked(request)?;
        Ok(Response::new(self.0.sinks.replay(&self.evaluator(&filter.sink)?, &filter).await?))
    }
}

impl SinkService {
    fn require<T>(&self, request: &Request<T>, sink: &str) -> Result<(), Status> {
        CallerRights::of(request.extensions(), &self.0.router.plan(), &[AccessRole::Operate])
            .require(ObjectKind::Sink, sink)
    }

    fn evaluator(&self, name: &str) -> Result<SinkEvaluator, Status> {
        self.0
            .sinks
            .evaluator(name)
            .ok_or_else(|| Status::not_found(format!("there is no sink `{name}`; `featuregrid sinks` lists them")))
    }
}

fn checked(request: Request<v1::SinkDeadLetterFilter>) -> Result<v1::SinkDeadLetterFilter, Status> {
    match &request.get_ref().reason {
        Some(reason) if !SinkFailure::NAMES.contains(&reason.as_str()) => Err(Status::invalid_argument(format!(
            "`{reason}` is not a valid reason for sinks; use one of {}",
            SinkFailure::NAMES.join(", ")
        ))),
        _ => Ok(request.into_inner()),
    }
}

//! Compares gRPC replies with the reference implementation, at the offsets and evaluation time that each reply reports.

use anyhow::Context;
use featuregrid_base::convert::encode;
use featuregrid_oracle::{ReferenceAsOf, ReferenceModel};
use featuregrid_protocol::ids::ControlIndex;
use featuregrid_protocol::key;
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::time::Timestamp;
use featuregrid_protocol::value::{EdgePrecision, FeatureReading, Value};
use featuregrid_protocol::wire::v1::{FeatureColumn, GetFeaturesRequest, GetFeaturesResponse};

use super::{ComparedEntity, ValueComparison};

/// The flags that are compared: those about exactness.
const FLAGS: u32 = FeatureColumn::INEXACT_INPUT | FeatureColumn::ROUNDED;

/// Formats an entity's value, status and flags from a reply.
fn got(column: &FeatureColumn, entity: usize) -> String {
    let flags = column.flags_of(entity) & FLAGS;
    format!("{} {} {flags}", column.value(entity), column.status(entity).as_str_name())
}

/// Formats a reading of the reference implementation in the same way.
fn want(reading: &FeatureReading, edge: EdgePrecision) -> String {
    let flags = encode::flags(reading.compact(), edge) & FLAGS;
    format!("{} {} {flags}", reading.value, reading.status.name())
}

/// A read request and its reply.
#[derive(Clone, Debug)]
pub struct RecordedRead {
    pub request: GetFeaturesRequest,
    pub reply: GetFeaturesResponse,
}

impl RecordedRead {
    /// The offsets of each replica state that contributed to the reply.
    pub(crate) fn tokens(&self) -> impl Iterator<Item = OffsetVector> {
        self.reply.tokens.iter().map(|token| encode::offsets(Some(token.clone())))
    }

    /// Whether every token of the reply covers the request's `at_least`.
    pub(crate) fn has_required_offsets(&self) -> bool {
        let required = encode::offsets(self.request.at_least.clone());
        self.tokens().all(|token| token.covers(&required))
    }

    /// Adds all values of the reply to `comparison`. The reference implementation must contain the log up to the
    /// reply's tokens.
    ///
    /// # Errors
    /// The reply lacks a token or an evaluation time.
    pub fn compare(&self, reference: &mut ReferenceModel, comparison: &mut ValueComparison) -> anyhow::Result<()> {
        let Self { request, reply } = self;
        for view in &reply.views {
            let columns: Vec<&FeatureColumn> =
                reply.features.iter().filter(|column| column.view == view.view).collect();
            for (at, entity) in request.entities.iter().enumerate() {
                let token = view.tokens.get(at).and_then(|place| reply.tokens.get(*place as usize));
                let token = token.context("the reply has no token")?;
                let evaluation_time =
                    view.effective_instants_micros.get(at).context("the reply has no evaluation time")?;
                // Without `as_of`, the node's clock chose the evaluation time, which only the reply contains.
                let as_of = Timestamp(request.as_of_micros.unwrap_or(*evaluation_time));

                let mut key = Vec::new();
                key::encode(entity.parts.iter().map(String::as_str), &mut key);
                let state =
                    reference.state_at(ControlIndex(reply.control_index), &encode::offsets(Some(token.clone())))?;
                let wanted = state.read(&view.view, &key, ReferenceAsOf::At(as_of))?;

                let entity = ComparedEntity { view: &view.view, key: &key, as_of };
                for (column, reading) in columns.iter().zip(&wanted.readings) {
                    comparison.add(&entity, &column.feature, want(reading, wanted.edge), got(column, at));
                    if !matches!(reading.value, Value::Null) && !comparison.present.contains(&column.feature) {
                        comparison.present.insert(column.feature.clone());
                    }
                }
            }
        }
        Ok(())
    }
}

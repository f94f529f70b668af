//! Compares gRPC replies with the reference implementation, at the offsets and evaluation time that each reply reports.

use anyhow::Context;
use featuregrid_oracle::{ReferenceAsOf, ReferenceModel};
use featuregrid_protocol::ids::ControlIndex;
use featuregrid_protocol::key;
use featuregrid_protocol::time::Timestamp;
use featuregrid_protocol::value::{EdgePrecision, FeatureReading};
use featuregrid_protocol::wire::v1::{FeatureColumn, GetFeaturesRequest, GetFeaturesResponse};
use featuregrid_server::convert::encode;

use super::verify::{ValueComparison, ValueMismatch};

/// The flags that are compared: those about exactness.
const FLAGS: u32 = FeatureColumn::INEXACT_INPUT | FeatureColumn::ROUNDED;

/// Formats an entity's value, status and flags from a reply.
pub(crate) fn got(column: &FeatureColumn, entity: usize) -> String {
    let flags = column.flags_of(entity) & FLAGS;
    format!("{} {} {flags}", column.value(entity), column.status(entity).as_str_name())
}

/// Formats a reading of the reference implementation in the same way.
pub(crate) fn want(reading: &FeatureReading, edge: EdgePrecision) -> String {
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
                let cut =
                    reference.state_at(ControlIndex(reply.control_index), &encode::offsets(Some(token.clone())))?;
                let wanted = cut.read(&view.view, &key, ReferenceAsOf::At(as_of))?;
                for (column, reading) in columns.iter().zip(&wanted.readings) {
                    comparison.compared += 1;
                    let want = want(reading, wanted.edge);
                    let got = got(column, at);
                    if want != got {
                        comparison.add_mismatch(ValueMismatch {
                            view: view.view.clone(),
                            key: entity.parts.join(","),
                            feature: column.feature.clone(),
                            as_of: as_of.to_string(),
                            want,
                            got,
                        });
                    }
                }
            }
        }
        Ok(())
    }
}

//! Replies of the wire against the oracle, each at the very offsets and instant that it says it is a function of. Knows no
//! client.

use anyhow::Context;
use featuregrid_oracle::{AsOf, Oracle};
use featuregrid_protocol::ids::ControlIndex;
use featuregrid_protocol::key;
use featuregrid_protocol::time::Timestamp;
use featuregrid_protocol::value::{Edge, Reading};
use featuregrid_protocol::wire::v1::{FeatureColumn, GetFeaturesRequest, GetFeaturesResponse};
use featuregrid_server::convert::encode;

use super::verify::{Comparison, Mismatch};

/// What is said of a value beside its status: how exact it is.
const FLAGS: u32 = FeatureColumn::INEXACT_INPUT | FeatureColumn::ROUNDED;

/// One entity's value as the wire has it.
pub(crate) fn got(column: &FeatureColumn, entity: usize) -> String {
    let flags = column.flags_of(entity) & FLAGS;
    format!("{} {} {flags}", column.value(entity), column.status(entity).as_str_name())
}

/// The same as the oracle wants it.
pub(crate) fn want(reading: &Reading, edge: Edge) -> String {
    let flags = encode::flags(reading, edge) & FLAGS;
    format!("{} {} {flags}", reading.value, reading.status.name())
}

/// A question and what was answered.
#[derive(Clone, Debug)]
pub struct Heard {
    /// The question: entities and views.
    pub asked: GetFeaturesRequest,
    /// The answer.
    pub reply: GetFeaturesResponse,
}

impl Heard {
    /// Adds every value of the reply to a comparison; the oracle must hold the log up to its tokens.
    ///
    /// # Errors
    /// When the reply does not say of what it is a function.
    pub fn compare(&self, oracle: &mut Oracle, comparison: &mut Comparison) -> anyhow::Result<()> {
        let Self { asked, reply } = self;
        for view in &reply.views {
            let columns: Vec<&FeatureColumn> =
                reply.features.iter().filter(|column| column.view == view.view).collect();
            for (at, entity) in asked.entities.iter().enumerate() {
                let token = view.tokens.get(at).and_then(|place| reply.tokens.get(*place as usize));
                let token = token.context("the reply has no token")?;
                let instant = view.effective_instants_micros.get(at).context("the reply has no evaluation time")?;
                // What the clock chose is said by the reply alone.
                let as_of = Timestamp(asked.as_of_micros.unwrap_or(*instant));
                let mut key = Vec::new();
                key::encode(entity.parts.iter().map(String::as_str), &mut key);
                let cut = oracle.cut(ControlIndex(reply.control_index), &encode::offsets(Some(token.clone())))?;
                let wanted = cut.read(&view.view, &key, AsOf::At(as_of))?;
                for (column, reading) in columns.iter().zip(&wanted.readings) {
                    comparison.compared += 1;
                    let (want, got) = (want(reading, wanted.edge), got(column, at));
                    if want != got {
                        comparison.differs(Mismatch {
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

//! Records in the control log that a source with `row_key` has lost changes to retention, and that an operator has
//! restored its rows (`docs/internals/protocols.md`, section U, rule R8).

use std::time::Instant;

use featuregrid_base::clock;
use featuregrid_base::error::ClassifiedError;
use featuregrid_protocol::control::ControlChange;
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::ids::SourceId;
use featuregrid_protocol::plan::{LostRows, Plan};

use super::NodeTables;
use crate::services::DEFAULT_ACTIVATION;

impl NodeTables {
    /// Flags a source whose loader on this node has found a loss that `plan` lacks.
    pub(super) async fn record_new_loss(&self, plan: &Plan) {
        // A control entry would cancel a user's backfill.
        if plan.requested_backfill().is_some() {
            return;
        }
        let found = self.loaders.lock().keys().find_map(|source| Some((*source, self.unrecorded_loss(plan, *source)?)));
        let Some((source, lost)) = found else { return };

        let name = &plan.sources[source].name;
        match self.services.activate(&self.entry(plan, source, lost), plan.revision(), DEFAULT_ACTIVATION).await {
            Ok(_) => tracing::warn!("{}", LostRows::warning(name)),
            Err(error) => tracing::info!(source = name, %error, "the loss of records is recorded later"),
        }
    }

    /// Ends the partial coverage of a source that has got a new snapshot.
    ///
    /// # Errors
    /// The source has no `row_key`, a backfill is running, or the change was not activated in time.
    pub async fn complete(&self, name: &str, deadline: Instant) -> Result<(), ClassifiedError> {
        self.services.plans.format_level().require(FormatLevel::LOST_ROWS, "--complete")?;
        let plan = self.services.plans.latest();
        let Some(source) = plan.sources.id_of(name).filter(|source| plan.sources.has_row_key(*source)) else {
            return Err(ClassifiedError::refused(format!(
                "--complete needs a source with `row_key`, and `{name}` is a table"
            )));
        };
        let recorded = plan.sources[source].past.lost_rows.filter(|lost| lost.restored.is_none());
        let Some(lost) = self.unrecorded_loss(&plan, source).or(recorded) else { return Ok(()) };
        if plan.requested_backfill().is_some() {
            return Err(ClassifiedError::refused("a backfill is running; repeat --complete when it has ended"));
        }

        let entry = self.entry(&plan, source, LostRows { restored: Some(clock::wall()), ..lost });
        let activated = self.services.activate(&entry, plan.revision(), deadline.into()).await;
        activated.map(drop).map_err(ClassifiedError::unavailable)
    }

    fn unrecorded_loss(&self, plan: &Plan, source: SourceId) -> Option<LostRows> {
        let served = plan.source(source).filter(|source| source.has_row_key() && !source.past.is_pending)?;
        let newest = self.services.segment_logs.of(source).of_last(|head| head.cursor.ledger.topic.newest_lost)?;
        served.past.lost_rows.is_none_or(|recorded| recorded.newest < newest).then_some(LostRows::up_to(newest))
    }

    fn entry(&self, plan: &Plan, source: SourceId, lost: LostRows) -> ControlChange {
        ControlChange::LostRows { definitions: self.services.plans.text(plan.index).to_string(), source, lost }
    }
}

//! Records in the control log that a table or a source with `row_key` has lost records to retention, and that an
//! operator has restored its rows (`docs/internals/protocols.md`, section U, rule R8).

use std::time::Instant;

use featuregrid_base::clock;
use featuregrid_base::error::ClassifiedError;
use featuregrid_protocol::control::ControlChange;
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::ids::SourceId;
use featuregrid_protocol::plan::{LostRows, Plan};
use featuregrid_protocol::time::Timestamp;

use super::NodeTables;
use crate::cluster::ownership::ApplyError;
use crate::services::DEFAULT_ACTIVATION;

impl NodeTables {
    /// Flags a source whose loader on this node has found a loss that `plan` lacks. The control entry cancels a
    /// running backfill, because the flags cannot wait for its end.
    pub(super) async fn record_new_loss(&self, plan: &Plan) {
        let found = self.loaders.lock().keys().find_map(|source| Some((*source, self.unrecorded_loss(plan, *source)?)));
        let Some((source, lost)) = found else { return };

        let lossy = &plan.sources[source];
        let name = &lossy.name;
        match self.services.activate(&self.entry(plan, source, lost), plan.revision(), DEFAULT_ACTIVATION).await {
            Ok(_) if plan.requested_backfill().is_some() => {
                tracing::warn!("{}; recording this has cancelled the running backfill", LostRows::warning(lossy));
            }
            Ok(_) => tracing::warn!("{}", LostRows::warning(lossy)),
            Err(error) => tracing::info!(source = name, %error, "cannot record the loss of records yet, will retry"),
        }
    }

    /// Ends the flags of a source that has got a new snapshot.
    ///
    /// # Errors
    /// The source has no topic or a grown one, a backfill is running, or the change was not activated in time.
    pub async fn complete(&self, name: &str, deadline: Instant) -> Result<(), ClassifiedError> {
        self.services.plans.format_level().require(FormatLevel::LOST_ROWS, "--complete")?;
        loop {
            let plan = self.services.plans.latest();
            let Some(entry) = self.confirmation(&plan, name)? else { return Ok(()) };
            let activated = self.services.activate(&entry, plan.revision(), deadline.into()).await;
            let left = deadline.saturating_duration_since(Instant::now());
            match activated {
                Err(ApplyError::Superseded) if !left.is_zero() => self.services.catch_up_with_changes(left).await?,
                activated => return activated.map(drop).map_err(ClassifiedError::unavailable),
            }
        }
    }

    /// The entry that confirms a snapshot, or `None` if no flag waits for one.
    fn confirmation(&self, plan: &Plan, name: &str) -> Result<Option<ControlChange>, ClassifiedError> {
        let Some(source) = plan.sources.id_of(name).filter(|source| plan.sources[*source].has_row_topic()) else {
            return Err(ClassifiedError::refused(format!(
                "--complete needs a topic, and `{name}` is loaded from files"
            )));
        };
        let recorded = plan.sources[source].past.lost_rows.filter(|lost| lost.restored.is_none());
        // Another node may know of unplaced rows, so a source with `row_key` records every snapshot.
        let no_loss = plan.sources.has_row_key(source).then_some(LostRows::up_to(Timestamp::MIN));
        let Some(lost) = self.unrecorded_loss(plan, source).or(recorded).or(no_loss) else { return Ok(None) };
        let has_grown = self.services.segment_logs.of(source).last().cursor.ledger.topic.has_grown;
        if has_grown && Some(lost) != no_loss {
            return Err(ClassifiedError::refused(
                "partitions were added to the topic, so a row whose tombstone is lost may still have a record in it; write the snapshot to a new topic, change `topic`, and then repeat --complete",
            ));
        }
        if plan.requested_backfill().is_some() {
            return Err(ClassifiedError::refused("a backfill is running; repeat --complete when it has ended"));
        }

        Ok(Some(self.entry(plan, source, LostRows { restored: Some(clock::wall()), ..lost })))
    }

    pub(super) fn unrecorded_loss(&self, plan: &Plan, source: SourceId) -> Option<LostRows> {
        let served = plan.source(source).filter(|source| source.has_row_topic() && !source.past.is_pending)?;
        let newest = self.services.segment_logs.of(source).of_last(|head| {
            // While a backfill loads the source, the loss may concern a topic that is not served yet.
            let is_staged = head.cursor.ledger.stage.is_some() && plan.requested_backfill().is_some();
            head.cursor.ledger.topic.newest_lost.filter(|_| !is_staged)
        })?;
        (!served.past.has_recorded_loss(newest)).then_some(LostRows::up_to(newest))
    }

    fn entry(&self, plan: &Plan, source: SourceId, lost: LostRows) -> ControlChange {
        ControlChange::LostRows { definitions: self.services.plans.text(plan.index).to_string(), source, lost }
    }
}

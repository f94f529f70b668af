//! Deletes stored objects that have expired or that nothing needs any more.
//!
//! `retention` assigns a rule to every kind of object. A sweep keeps no state between its rounds: it decides from the
//! store and the control log alone, so it survives restarts and changes of the coordinator, and two nodes may overlap.
//! `history`, `segments`, `bundles`, `replaced`, `purged` and `expired` contain the sweeps.

mod bundles;
mod expired;
mod history;
mod purged;
mod replaced;
mod retention;
mod segments;

use std::sync::Arc;

use featuregrid_actors::ownership::control::ActivationHistory;
use featuregrid_actors::ports::{ListedObject, ObjectKey, ObjectPrefix};
use featuregrid_base::error::ClassifiedError;
use featuregrid_object_store::bulk::{DELETE_BATCH_MAX, list_page, try_delete_batch};
use featuregrid_object_store::object::ObjectStore;
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::time::{Span, Timestamp};

pub use self::retention::{RetentionRule, SweepKind};

/// The retention period of each kind of object. `None` means forever.
#[derive(Clone, Copy, Debug)]
pub struct RetentionSettings {
    pub history: Option<Span>,
    pub sink_files: Option<Span>,
    pub sink_dead_letters: Option<Span>,
    pub health: Span,
}

/// Why a sweep has ended early. The next round continues it.
#[derive(Debug)]
pub enum SweepError {
    /// The cluster state on which the round was based is outdated.
    Superseded,
    Failed(ClassifiedError),
}

impl<E: Into<ClassifiedError>> From<E> for SweepError {
    fn from(error: E) -> Self {
        Self::Failed(error.into())
    }
}

/// One round of one sweep, with the cluster state on which it bases its decisions.
pub struct JanitorSweep<'a> {
    pub kind: SweepKind,
    pub store: &'a Arc<dyn ObjectStore>,
    pub settings: RetentionSettings,
    pub now: Timestamp,
    /// The version of the stored formats that the cluster may write.
    pub level: FormatLevel,
    /// All plans (compiled definitions) that have been in force.
    pub activations: &'a ActivationHistory,
    /// Returns the offsets that all snapshots have reached; `None` while a range has no owner.
    pub durable: &'a (dyn Fn() -> Option<OffsetVector> + Sync),
    /// Whether this node is still the coordinator and `activations` is still complete. Checked before each batch.
    pub is_current: &'a (dyn Fn() -> bool + Sync),
    /// Receives the size of each deleted batch.
    pub on_deleted: &'a (dyn Fn(usize) + Sync),
}

impl JanitorSweep<'_> {
    pub async fn run(&self) -> Result<(), SweepError> {
        // A running backfill may read objects that would otherwise be due.
        if self.kind.waits_for_backfills() && self.activations.latest().plan.backfill().is_some() {
            return Err(SweepError::Superseded);
        }
        match self.kind {
            SweepKind::History => history::sweep(self).await,
            SweepKind::Segments => segments::sweep(self).await,
            SweepKind::Imports => replaced::sweep_imports(self).await,
            SweepKind::Fills => replaced::sweep_fills(self).await,
            SweepKind::Health => expired::sweep_health(self).await,
            SweepKind::SinkFiles => expired::sweep_sink_files(self).await,
            SweepKind::SinkDeadLetters => expired::sweep_sink_dead_letters(self).await,
        }
    }

    fn require_current(&self) -> Result<(), SweepError> {
        if (self.is_current)() { Ok(()) } else { Err(SweepError::Superseded) }
    }

    /// The only place where the janitor deletes. A failed batch is not retried, because the decision could become
    /// outdated.
    async fn delete(&self, keys: &[ObjectKey]) -> Result<(), SweepError> {
        let rule = RetentionRule::Swept(self.kind);
        assert!(keys.iter().all(|key| RetentionRule::of(key) == rule), "a sweep deletes only its own kinds of objects");

        for batch in keys.chunks(DELETE_BATCH_MAX) {
            self.require_current()?;
            if !try_delete_batch(&**self.store, batch).await {
                let object = format!("{}/{}", self.store.location(), batch[0]);
                let advice = "check the object store, and the permission to delete";
                return Err(ClassifiedError::unavailable(format!("cannot delete {object}; {advice}")).into());
            }
            (self.on_deleted)(batch.len());
        }
        Ok(())
    }

    /// Deletes from the beginning of a folder whose names are in order of age. `count_due` says how many of the first
    /// objects can go. The listing ends at the first page without any, so its cost does not depend on what stays.
    async fn delete_oldest(
        &self,
        folder: &ObjectPrefix,
        count_due: impl Fn(&[ListedObject]) -> usize,
    ) -> Result<(), SweepError> {
        let mut remaining = Vec::new();
        let mut token: Option<String> = None;
        loop {
            let page = list_page(&**self.store, folder, token.as_deref()).await?;
            remaining.extend(page.objects);
            let count = count_due(&remaining);
            let due: Vec<ObjectKey> = remaining.drain(..count).map(|listed| listed.key).collect();
            self.delete(&due).await?;

            token = page.next;
            // To judge the last listed object, `count_due` may need its successor from the next page. So the sweep ends
            // early only if an object stays although its successor is known.
            let has_reached_retained = due.is_empty() && remaining.len() > 1;
            if token.is_none() || has_reached_retained {
                return Ok(());
            }
        }
    }
}

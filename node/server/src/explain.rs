//! Reads the past records that can affect a feature value, so that `explain` can replay them for one entity. The
//! records come from the import, the event history and the log.
//!
//! `stretches` decides what is read, and `scan` reads it.

mod scan;
mod stretches;

use std::collections::BTreeMap;
use std::sync::Arc;

use featuregrid_actors::explain::EntityReplay;
use featuregrid_archive::PastError;
use featuregrid_base::error::ErrorKind;
use featuregrid_protocol::ids::{PartitionId, SourceId};
use featuregrid_protocol::plan::{Plan, SourcePlan};
use featuregrid_protocol::position::LogCursor;
use featuregrid_protocol::time::Timestamp;

pub(crate) use self::scan::{filled_lookups, schemas};
use crate::past::read_in_background;
use crate::services::NodeServices;

/// Which records are needed.
pub(crate) struct ScanBounds {
    pub(crate) plan: Arc<Plan>,
    pub(crate) source: SourceId,
    /// The partitions to read, and where they end.
    pub(crate) ends: BTreeMap<PartitionId, LogCursor>,
    /// Events before this time cannot affect the value.
    pub(crate) from: Timestamp,
    /// Events at or after this time cannot affect the value.
    pub(crate) to: Timestamp,
    /// A partition ends at its first record that became visible after this time.
    pub(crate) known_at: Timestamp,
    pub(crate) records_max: u64,
}

impl ScanBounds {
    fn source(&self) -> &SourcePlan {
        &self.plan.sources[self.source]
    }

    /// The event time before which the log need not be read. Events before `log_needed_from` are too old, or were
    /// replaced by an import. Reading begins `id_retention` earlier, because an event from that time can make a needed
    /// event a duplicate.
    fn skip_before(&self) -> Timestamp {
        let source = self.source();
        source.log_needed_from(self.from) - source.id_retention()
    }

    /// The event time at which reading a partition can stop, because any further event before `to` would be late.
    fn stop_after(&self) -> Timestamp {
        let source = self.source();
        // A row can be replaced at any later time, so reading never stops early.
        if source.has_row_key() {
            return Timestamp::MAX;
        }
        // Use the largest lateness that the source has ever allowed.
        let earlier = source.past.earlier_rules.iter().map(|rules| rules.lateness_horizon);
        self.to + earlier.fold(source.lateness_horizon(), Ord::max)
    }
}

#[derive(Debug, Default)]
pub(crate) struct ScanReport {
    pub(crate) records: u64,
    /// How many of the records were erased. An erased record may have belonged to any entity.
    pub(crate) erased: u64,
    /// Why records that can matter were not read.
    pub(crate) gap: Option<String>,
    /// Whether some records were written under other definitions.
    pub(crate) has_other_plans: bool,
}

impl ScanReport {
    /// Records a permanent error as a gap, and returns any other error.
    fn add_gap(&mut self, error: PastError) -> Result<(), PastError> {
        match error {
            PastError::Damaged(damaged) => self.gap = Some(format!("{} {}", damaged.object, damaged.problem)),
            PastError::Unreadable(why) => self.gap = Some(why),
            PastError::Other(other) if other.kind() != ErrorKind::Unavailable => self.gap = Some(other.to_string()),
            _ => return Err(error),
        }
        Ok(())
    }
}

/// Passes the records to `replay`, at low priority. Dropping the future stops the scan.
///
/// # Errors
/// The object store or the log does not answer.
pub(crate) async fn scan(
    services: &Arc<NodeServices>,
    bounds: ScanBounds,
    mut replay: EntityReplay,
) -> Result<(EntityReplay, ScanReport), PastError> {
    let mut report = ScanReport::default();
    let stretches = stretches::select(services, &bounds, &mut report).await?;

    let services = Arc::clone(services);
    let reading = read_in_background(move |is_cancelled| {
        scan::read(&services, &bounds, stretches, is_cancelled, &mut replay, &mut report)?;
        Ok((replay, report))
    });
    reading.await
}

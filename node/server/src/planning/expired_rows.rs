//! Warns of a change that needs table rows which were never loaded.
//!
//! A dated table skips the rows whose `ttl` has already passed. If a change makes rows valid for longer, the table
//! loads the skipped ones, but only from the files that still exist.

use std::sync::Arc;

use featuregrid_archive::segments::SegmentLog;
use featuregrid_base::error::ClassifiedError;
use featuregrid_protocol::plan::SourcePlan;

use super::{ChangePlanner, PlannedChange};

impl ChangePlanner {
    pub(super) async fn warn_of_expired_rows(&self, planned: &mut PlannedChange) -> Result<(), ClassifiedError> {
        for (id, after) in planned.target.sources.with_ids() {
            if !planned.served.source(id).is_some_and(|before| rows_expire_later(before, after)) {
                continue;
            }

            let log = SegmentLog::new(Arc::clone(&self.services.objects), id);
            let head = log.refresh().await.map_err(ClassifiedError::unavailable)?;
            if let Some(until) = head.cursor.expired_until {
                let name = &after.name;
                planned.losses.push(format!(
                    "table `{name}` has never loaded some rows that expired by {until}, and this change makes them valid for longer. If their files are gone, reads and training sets get an older row or NOT_FOUND instead; restore the files, and run `featuregrid tables sync {name} --prune`"
                ));
            }
        }
        Ok(())
    }
}

fn rows_expire_later(before: &SourcePlan, after: &SourcePlan) -> bool {
    let dated = |source: &SourcePlan| source.table()?.dated;
    let (Some(before), Some(after)) = (dated(before), dated(after)) else { return false };
    match (before.ttl, after.ttl) {
        (None, _) => false,
        (Some(_), None) => true,
        (Some(old_ttl), Some(new_ttl)) => new_ttl > old_ttl || after.delay > before.delay,
    }
}

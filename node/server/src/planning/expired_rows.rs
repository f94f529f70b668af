//! Warns of a change that needs table rows which were never loaded.
//!
//! A dated table skips the rows whose `ttl` has already passed. If a change makes rows valid for longer, the table
//! loads the skipped ones, but only from the files that still exist.

use featuregrid_base::error::ClassifiedError;
use featuregrid_protocol::plan::SourcePlan;

use super::{ChangePlanner, PlannedChange};

impl ChangePlanner {
    pub(super) async fn warn_of_expired_rows(&self, planned: &mut PlannedChange) -> Result<(), ClassifiedError> {
        for (id, after) in planned.target.sources.followed() {
            if !planned.served.source(id).is_some_and(|before| rows_expire_later(before, after)) {
                continue;
            }

            let log = self.services.segment_logs.of(id);
            let head = log.refresh().await.map_err(ClassifiedError::unavailable)?;
            if let Some(until) = head.cursor.expired_until {
                let name = &after.name;
                planned.losses.push(format!(
                    "table `{name}` has never loaded some rows that expired by {until}, and this change extends their validity. If their files are gone, reads and training sets get an older row or NOT_FOUND instead; restore the files, and run `featuregrid tables sync {name} --prune`"
                ));
            }
        }
        Ok(())
    }
}

fn rows_expire_later(before: &SourcePlan, after: &SourcePlan) -> bool {
    match (before.row_lifetime(), after.row_lifetime()) {
        (None, _) => false,
        (Some(_), None) => true,
        (Some(old_lifetime), Some(new_lifetime)) => new_lifetime > old_lifetime,
    }
}

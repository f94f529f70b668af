//! Resumes a decoder that waits for a schema, and reports the wait as an *obstacle* in the node's status.

use std::time::{Duration, Instant};

use featuregrid_actors::feed::PartitionDecoder;
use featuregrid_actors::schemas::{LookupDelay, NeededSchema};
use featuregrid_base::obstacles::{ObstacleCause, ObstacleReporter};
use featuregrid_protocol::ids::PartitionId;

use super::context::IngestContext;

/// A lookup that has not failed yet is an obstacle after this time.
const REPORT_AFTER: Duration = Duration::from_secs(1);

/// The start of a decoder's wait for a schema and its obstacle, or `None` if the decoder is not waiting.
///
/// A waiting decoder ignores records, so its partition must afterwards be fetched again from the decoder's offset.
#[derive(Default)]
pub(super) struct SchemaWait(Option<(Instant, ObstacleReporter)>);

impl SchemaWait {
    pub(super) fn is_waiting(&self) -> bool {
        self.0.is_some()
    }

    /// Starts, continues or ends the wait. Must be called between polls. Returns whether the consumer must be
    /// reassigned.
    pub(super) fn update(
        &mut self,
        context: &IngestContext,
        partition: PartitionId,
        decoder: Option<&mut PartitionDecoder>,
    ) -> bool {
        let Some(decoder) = decoder else { return self.end() };
        let Some(needed) = decoder.needed_schema() else { return self.end() };
        let pending = match context.schemas.get(&needed) {
            Err(pending) => pending,
            Ok(_) => {
                decoder.resume();
                self.end();
                return true;
            }
        };

        let is_new = self.0.is_none();
        let (since, reporter) =
            self.0.get_or_insert_with(|| (Instant::now(), ObstacleReporter::new(ObstacleCause::Schema)));
        // `delay` is set after the lookup has failed, and gives the cause.
        if pending.delay.is_some() || since.elapsed() >= REPORT_AFTER {
            let offset = decoder.next();
            let place =
                format!("partition {} of `{}`, offset {offset}", partition.number(), context.log.name(partition));
            let why = pending.reason();
            reporter.report(format!("schema {} ({place}): {why}", needed.id), help(&needed, pending.delay.as_ref()));
            // The object store lacks the schema, so no node can have served anything beyond this record. A starting
            // node therefore need not catch up any further before it serves.
            if pending.was_absent {
                context.progress.rebuild.stop_at(partition, offset);
            }
        }
        is_new
    }

    /// Ends the wait, and returns whether there was one.
    fn end(&mut self) -> bool {
        let Some((_, reporter)) = self.0.take() else { return false };
        reporter.clear();
        true
    }
}

fn help(NeededSchema { id, .. }: &NeededSchema, delay: Option<&LookupDelay>) -> String {
    let check = match delay {
        Some(LookupDelay::Level(_)) => "that all nodes run this release, and run the upgrade",
        Some(LookupDelay::Store | LookupDelay::Damaged(_)) => "the object store",
        _ => "the registry and schema_registry.url",
    };
    format!(
        "check {check}; or apply `schemas: {{ {id}: SCHEMA }}` in the source's format, with `none` for a record that is corrupt"
    )
}

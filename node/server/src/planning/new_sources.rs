//! Tries the definition of a new source on the newest records of its topic. Most keys of a source can only be changed
//! by replacing it, so a mistake should show before the source is added.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use featuregrid_actors::decode::{DeadReason, RecordDecoder, RecordOutcome};
use featuregrid_base::log::outage::OutagePolicy;
use featuregrid_base::log::{EventLog, LogError, LogEvent};
use featuregrid_protocol::ids::{Offset, PartitionId, SourceId};
use featuregrid_protocol::plan::{Plan, SourcePlan};
use featuregrid_protocol::position::PartitionPosition;

use super::{ChangePlanner, PlannedChange};

/// How many offsets are tried at the end of each partition.
const TRIED_OFFSETS: Offset = 100;
const POLL_WAIT: Duration = Duration::from_millis(100);
/// After this time, the records that have arrived decide.
const READ_TIMEOUT: Duration = Duration::from_secs(10);

/// Why the tried records would be dead letters, with the number for each reason.
type Refusals = Vec<(DeadReason, usize)>;

impl ChangePlanner {
    /// Adds a warning, which a person should confirm, for each new source of events that can use none of the records.
    pub(super) async fn warn_of_unusable_topics(&self, planned: &mut PlannedChange) {
        let added = planned.target.sources.with_ids().skip(planned.served.sources.len());
        for (id, source) in added.filter(|(_, source)| !source.has_segments() && !source.has_ended()) {
            if let Some(earlier) = planned.served.sources.iter().rfind(|it| it.name == source.name && !it.is_purged()) {
                let name = &source.name;
                if earlier.has_ended() {
                    let folder = earlier.stored_name();
                    planned.warnings.push(format!(
                        "`{name}` is a new source, and neither its views nor training sets will use the imports or the history of the removed source; to keep those events, import them again, for example from history/source={folder}"
                    ));
                }
                if !planned.served.erasures.is_empty() && earlier.bound_topic() != source.topic {
                    planned.warnings.push(format!(
                        "earlier erasures apply to the new topic of `{name}` based on its timestamps, and miss records that are dated after them; check with `featuregrid erase verify`"
                    ));
                }
            }

            let plan = Arc::new(planned.target.clone());
            let services = Arc::clone(&self.services);
            let request = move || try_newest_records(&*(services.open_log)(&plan)?, &plan, id);
            // The plan has just read the topic's offsets, and does not fail for the sake of a warning.
            if let Ok(Some(refusals)) = OutagePolicy::Fail.spawn_request(request).await {
                planned.losses.extend(warning(source, &refusals));
            }
        }
    }
}

/// Returns `None` as soon as a record is usable, or may be. Blocks.
fn try_newest_records(log: &dyn EventLog, plan: &Arc<Plan>, source: SourceId) -> Result<Option<Refusals>, LogError> {
    let mut unread = newest_offsets(log, source)?;
    if unread.is_empty() {
        return Ok(None);
    }

    let mut consumer =
        log.open(&Vec::from_iter(unread.iter().map(|(partition, offsets)| (*partition, offsets.start))))?;
    let mut decoders = BTreeMap::new();
    let mut refusals = Refusals::from_iter(DeadReason::ALL.map(|reason| (reason, 0)));
    let mut is_usable = false;
    let deadline = Instant::now() + READ_TIMEOUT;
    while !is_usable && !unread.is_empty() && Instant::now() < deadline {
        consumer.poll(POLL_WAIT, &mut |event| match event {
            LogEvent::Record(partition, record) if unread.get(&partition).is_some_and(|it| record.offset < it.end) => {
                let start = PartitionPosition::start(record.offset);
                let decoder =
                    decoders.entry(partition).or_insert_with(|| RecordDecoder::new(Arc::clone(plan), partition, start));
                // The registry is not asked, because its answer would be stored for a source that may never exist.
                let has_schema = decoder.schemas().missing(&record).is_none();
                match has_schema.then(|| decoder.record(&record)).flatten() {
                    Some(RecordOutcome::Dead(reason)) => refusals[reason as usize].1 += 1,
                    Some(RecordOutcome::Tombstone) => {}
                    _ => is_usable = true,
                }
            }
            LogEvent::Record(partition, _) | LogEvent::End(partition, _) => drop(unread.remove(&partition)),
        })?;
    }
    Ok((!is_usable).then_some(refusals))
}

/// The offsets to try in each partition that has records.
fn newest_offsets(log: &dyn EventLog, source: SourceId) -> Result<BTreeMap<PartitionId, Range<Offset>>, LogError> {
    let mut offsets = BTreeMap::new();
    for partition in log.partitions_of(source)? {
        let bounds = log.bounds(partition)?;
        if bounds.earliest < bounds.end {
            offsets.insert(partition, bounds.end.saturating_sub(TRIED_OFFSETS).max(bounds.earliest)..bounds.end);
        }
    }
    Ok(offsets)
}

/// Quotes no record, because the caller may not be allowed to read the topic.
fn warning(source: &SourcePlan, refusals: &Refusals) -> Option<String> {
    let (reason, _) = refusals.iter().filter(|(_, count)| *count > 0).max_by_key(|(_, count)| *count)?;
    let tried: usize = refusals.iter().map(|(_, count)| count).sum();
    let advice = match reason {
        DeadReason::NoTimestamp | DeadReason::Future => {
            format!("check `event_timestamp`, which is {}", source.event_timestamp.location())
        }
        DeadReason::Undecodable | DeadReason::UnknownSchema => "check `format`".to_owned(),
        DeadReason::Rejected => "check the paths of its join keys, and the types of its fields".to_owned(),
        DeadReason::Undated | DeadReason::TooLarge | DeadReason::BeforeImport => {
            "try them with `featuregrid eval`".to_owned()
        }
    };
    Some(format!(
        "source `{}` cannot use any of the {tried} newest records of topic `{}`, which would be dead letters (`{}`); {advice}",
        source.name,
        source.topic,
        reason.name()
    ))
}

//! Finds the first retained records of a log, and from them an upper bound for the event times of the deleted records.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use featuregrid_base::log::{EventLog, LogError, LogEvent};
use featuregrid_base::{background, clock};
use featuregrid_kafka::topic_cleanup;
use featuregrid_protocol::ids::{Offset, PartitionId, SourceId};
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::time::Timestamp;
use featuregrid_tables::sources::TableSources;

/// A poll ends with the first record, so this only bounds how late its loop sees a deadline or a stop.
const POLL_WAIT: Duration = Duration::from_millis(100);
const READ_TIMEOUT: Duration = Duration::from_secs(30);

/// The partitions of the sources of `plan`. An embedded log may have more.
pub fn partitions_of(log: &dyn EventLog, plan: &Plan) -> Result<Vec<PartitionId>, LogError> {
    Ok(log
        .partitions()?
        .into_iter()
        .filter(|partition| plan.source(partition.source()).is_some_and(|source| !source.has_ended()))
        .collect())
}

/// The partitions of `sources`, which are asked for one by one, so that no other topic has to exist.
pub fn partitions_of_each(
    log: &dyn EventLog,
    sources: impl IntoIterator<Item = SourceId>,
) -> Result<Vec<PartitionId>, LogError> {
    let mut partitions = Vec::new();
    for source in sources {
        partitions.extend(log.partitions_of(source)?);
    }
    Ok(partitions)
}

/// For each source that has lost records before `earliest`, a time that none of their events exceeds.
///
/// The bound is the log timestamp of the first retained record, plus `max_skew`, by which an event time may be ahead of
/// its log timestamp. This function blocks.
pub fn newest_deleted(
    log: &dyn EventLog,
    plan: &Plan,
    earliest: &OffsetVector,
) -> Result<BTreeMap<SourceId, Timestamp>, LogError> {
    let mut newest = BTreeMap::new();
    for (partition, logged) in first_timestamps(log, earliest)? {
        let Some(source) = plan.source(partition.source()) else { continue };
        let bound = newest.entry(partition.source()).or_insert(Timestamp::MIN);
        *bound = (logged + source.max_skew).max(*bound);
    }
    Ok(newest)
}

/// Like [`newest_deleted`], for the Kafka topics of the tables and sources with `row_key` among `sources`. A topic that
/// cannot be read now is left out, because its loader finds the loss too. Blocks.
pub fn newest_lost_rows(
    tables: &TableSources,
    plan: &Plan,
    sources: impl Iterator<Item = SourceId>,
) -> BTreeMap<SourceId, Timestamp> {
    let runtime = background::handle();
    let _context = runtime.enter();
    let newest_lost = |source: SourceId| {
        let cluster = tables.kafka.as_ref()?;
        // Compaction also moves the start of a partition, but loses no row.
        topic_cleanup(cluster, &plan.sources[source].topic).ok().filter(|cleanup| cleanup.has_retention)?;
        let (log, _) = tables.open_topic(plan, source).ok()?;
        let (_, timestamps) = first_records(&*log, &log.partitions().ok()?).ok()?;
        Some((source, timestamps.into_values().max()? + plan.sources[source].max_skew))
    };
    sources.filter(|source| plan.sources[*source].has_row_topic()).filter_map(newest_lost).collect()
}

/// The first retained offset of each partition. For a partition that has lost records, so that this offset is above 0,
/// also returns the log timestamp there. Blocks.
///
/// Retries if retention deletes a record before it is read. The log of a table or a derived source may notice a
/// deletion only through such a failed read.
pub fn first_records(
    log: &dyn EventLog,
    partitions: &[PartitionId],
) -> Result<(OffsetVector, BTreeMap<PartitionId, Timestamp>), LogError> {
    loop {
        let earliest = partitions.iter().map(|partition| Ok((*partition, log.bounds(*partition)?.earliest)));
        let earliest = OffsetVector(earliest.collect::<Result<_, LogError>>()?);
        let error = match first_timestamps(log, &earliest) {
            Ok(timestamps) => return Ok((earliest, timestamps)),
            Err(error) => error,
        };
        match error.halted() {
            // The start of the partition has moved meanwhile, so try again.
            Some(partition) if log.bounds(partition)?.earliest > earliest.get(partition) => {}
            _ => return Err(error),
        }
    }
}

/// Reads the log timestamp at each offset that is above 0. The current time is used where there is no timestamp.
fn first_timestamps(log: &dyn EventLog, earliest: &OffsetVector) -> Result<BTreeMap<PartitionId, Timestamp>, LogError> {
    let mut pending: Vec<(PartitionId, Offset)> =
        earliest.0.clone().into_iter().filter(|(_, first)| *first > 0).collect();
    let mut found = BTreeMap::new();
    if pending.is_empty() {
        return Ok(found);
    }

    let mut consumer = log.open(&pending)?;
    let mut deadline = Instant::now() + READ_TIMEOUT;
    while let Some((waiting, _)) = pending.first() {
        if Instant::now() >= deadline {
            return Err(LogError::Unavailable {
                what: format!("the first record of {waiting} of `{}`", log.name(*waiting)),
                why: "it did not arrive in time".to_owned(),
                help: "check the brokers",
            });
        }

        consumer.poll(POLL_WAIT, &mut |event| {
            let (partition, logged) = match event {
                LogEvent::Record(partition, record) => (partition, record.log_timestamp),
                LogEvent::End(partition, _) => (partition, Timestamp::MAX),
            };
            // `Timestamp::MAX` stands for a missing timestamp, and becomes the current time.
            found.entry(partition).or_insert_with(|| logged.min(clock::wall()));
        })?;

        let pending_before = pending.len();
        pending.retain(|(partition, _)| !found.contains_key(partition));
        if pending.len() < pending_before {
            consumer.assign(&pending)?;
            deadline = Instant::now() + READ_TIMEOUT;
        }
    }
    Ok(found)
}

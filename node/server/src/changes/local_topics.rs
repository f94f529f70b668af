//! Checks a change for a node without Kafka, whose log may lack records that a topic would have.

use std::sync::Arc;

use featuregrid_actors::ownership::control::ActivationHistory;
use featuregrid_actors::tables::NewlyRejectedRows;
use featuregrid_base::clock;
use featuregrid_base::error::ClassifiedError;
use featuregrid_files::schemas::OfflineSchemas;
use featuregrid_protocol::ids::SourceId;
use featuregrid_protocol::plan::{FieldPlan, JoinKey, Plan, RecordFormat, SourcePlan, ViewPlan};

use crate::services::NodeServices;

/// Warns of the added sources that name the topic of another source, but get their own partitions in the local log.
#[must_use]
pub fn unshared_topics(existing: &[SourcePlan], added: &[SourcePlan]) -> Vec<String> {
    // A new source with `row_key` reads the partitions of the other source.
    let may_be_separate =
        |source: &&SourcePlan| source.derived.is_none() && source.row_key().is_none() && source.files().is_none();
    let mut earlier = Vec::from_iter(existing);
    let mut warnings = Vec::new();
    for source in added.iter().filter(may_be_separate) {
        let is_separate = |other: &SourcePlan| source.table.is_none() || other.table.is_none();
        if let Some(other) = earlier.iter().find(|other| other.topic == source.topic && is_separate(other)) {
            warnings.push(format!(
                "without Kafka, `{}` does not get the records that were pushed to `{}`, although both have the topic `{}`; push them to it too",
                source.name, other.name, source.topic
            ));
        }
        earlier.push(source);
    }
    warnings
}

/// Refuses a table of `target` that may need records which a compaction has deleted. Each compaction has kept the rows
/// of the tables that were in force at its time.
pub(super) fn check_compacted(history: &ActivationHistory, target: &Plan) -> Result<(), ClassifiedError> {
    for table in target.tables().filter(|table| target.source_of(table).files().is_none()) {
        let source = target.source_of(table);
        let needed = RowIdentity::of(target, table);
        let served = &history.latest().plan;
        if served.table_of(table.source).is_some_and(|before| RowIdentity::of(served, before) == needed) {
            continue;
        }

        let may_have_lost_rows = |plan: &Plan| {
            let shares_records =
                |other: &&ViewPlan| other.source == table.source || plan.source_of(other).topic == source.topic;
            let protected =
                Vec::from_iter(plan.tables().filter(shares_records).map(|other| RowIdentity::of(plan, other)));
            !protected.is_empty() && !protected.contains(&needed)
        };
        if history.iter().any(|activation| may_have_lost_rows(&activation.plan)) {
            return Err(ClassifiedError::refused(format!(
                "{} `{}` may lack rows, because --log-keep keeps only the last record for each key of the earlier tables of topic `{}`, which have another key or format; add --allow-gap, and then push its rows again",
                source.noun(),
                source.name,
                source.topic
            )));
        }
    }
    Ok(())
}

/// Refuses a new or changed table that rejects the only version which a compaction has left of a row. Blocks.
pub(super) fn check_rejected_rows(
    services: &NodeServices,
    served: &Arc<Plan>,
    target: &Arc<Plan>,
    table: SourceId,
) -> Result<(), ClassifiedError> {
    let source = &target.sources[usize::from(table.0)];
    let Some(log) = services.log.local().filter(|_| source.files().is_none()) else { return Ok(()) };
    let (_, holder) = services.table_sources.producer(target, table)?;
    if !served.is_table(holder) {
        return Ok(());
    }

    let readers = services.table_sources.local_readers(served)?.remove(&holder).unwrap_or_default();
    let mut rejected = NewlyRejectedRows::new(served, &readers, target, table, clock::wall());
    let mut schemas = OfflineSchemas::new(Some(Arc::clone(&services.objects)), None);
    log.for_each(holder, &mut |partition, record| rejected.add(partition, record, |needed| schemas.get(needed)))
        .map_err(|error| ClassifiedError::of(&error))?;
    if rejected.count() == 0 {
        return Ok(());
    }
    Err(ClassifiedError::refused(format!(
        "{} `{}` may lack rows, because it rejects the last record of at least {} of them, and --log-keep deletes the earlier ones; correct the types of its fields, or add --allow-gap and push the rows again that `featuregrid dlq ls` then shows",
        source.noun(),
        source.name,
        rejected.count()
    )))
}

/// What decides whether a record replaces an earlier one. Types matter too: as numbers, `01` and `1` are one key.
#[derive(PartialEq, Eq)]
struct RowIdentity<'p> {
    format: &'p RecordFormat,
    /// The fields of the key, without their names.
    fields: Vec<FieldPlan>,
    expressions: Vec<&'p JoinKey>,
}

impl<'p> RowIdentity<'p> {
    fn of(plan: &'p Plan, table: &'p ViewPlan) -> Self {
        let source = plan.source_of(table);
        let parts = || table.keys.iter().map(|(_, part)| part);
        let fields = parts().flat_map(JoinKey::slots).filter_map(|slot| source.slots().nth(slot));
        Self {
            format: &source.format,
            fields: fields.map(|field| FieldPlan { name: String::new(), ..field.clone() }).collect(),
            expressions: parts().filter(|part| matches!(part, JoinKey::Computed(_))).collect(),
        }
    }
}

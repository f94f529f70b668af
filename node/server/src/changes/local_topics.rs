//! Checks a change for a node without Kafka, whose log may lack records that a topic would have.

use featuregrid_actors::ownership::control::ActivationHistory;
use featuregrid_base::error::ClassifiedError;
use featuregrid_protocol::plan::{FieldPlan, JoinKey, Plan, SourcePlan, ViewPlan};

/// Warns of the added sources that name the topic of an earlier source, but get their own partitions in the local log.
pub(super) fn unshared_topics(served: &Plan, added: &[SourcePlan]) -> Vec<String> {
    let warning = |source: &SourcePlan| {
        let is_separate = |earlier: &&SourcePlan| source.table.is_none() || earlier.table.is_none();
        let earlier = served.sources.iter().filter(is_separate).find(|earlier| earlier.topic == source.topic)?;
        Some(format!(
            "without Kafka, `{}` does not get the records that were pushed to `{}`, although both have the topic `{}`; push them to it too",
            source.name, earlier.name, source.topic
        ))
    };
    let may_be_separate =
        |source: &&SourcePlan| source.derived.is_none() && source.row_key().is_none() && source.files().is_none();
    added.iter().filter(may_be_separate).filter_map(warning).collect()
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
                "{} `{}` may lack rows, because --log-keep keeps only the last record for each key of the earlier tables of topic `{}`; add --allow-gap, and then push its rows again",
                source.noun(),
                source.name,
                source.topic
            )));
        }
    }
    Ok(())
}

/// What decides whether a record replaces an earlier one. Types matter too: as numbers, `01` and `1` are one key.
#[derive(PartialEq, Eq)]
struct RowIdentity<'p> {
    /// The fields of the key, without their names.
    fields: Vec<FieldPlan>,
    expressions: Vec<&'p JoinKey>,
}

impl<'p> RowIdentity<'p> {
    fn of(plan: &Plan, table: &'p ViewPlan) -> Self {
        let source = plan.source_of(table);
        let parts = || table.keys.iter().map(|(_, part)| part);
        let fields = parts().flat_map(JoinKey::slots).filter_map(|slot| source.slots().nth(slot));
        Self {
            fields: fields.map(|field| FieldPlan { name: String::new(), ..field.clone() }).collect(),
            expressions: parts().filter(|part| matches!(part, JoinKey::Computed(_))).collect(),
        }
    }
}

//! Checks a definitions change on a node without Kafka, whose embedded log may lack records that a topic would have.
//!
//! The embedded log stores records by source, not by topic. Tables of the same topic therefore read the records of one
//! source, their *holder*. With `--log-keep`, the log *trims* old events. The log also *compacts* the records of
//! tables: only the last record of each key stays.
//!
//! A changed table can miss rows in three ways:
//!
//! - The table gets another holder, which lacks some records.
//! - The table has another key. After a compaction by user, a table by order finds only each user's last order.
//! - The table rejects the last record of a key, and compaction has deleted the one before.
//!
//! `served` is the plan in force, and `target` the plan after the change.

use std::collections::BTreeSet;
use std::sync::Arc;

use featuregrid_actors::tables::NewlyRejectedRows;
use featuregrid_base::error::ClassifiedError;
use featuregrid_base::log::LocalLog;
use featuregrid_base::{background, clock};
use featuregrid_files::schemas::OfflineSchemas;
use featuregrid_protocol::expression::{Expression, ExpressionKind};
use featuregrid_protocol::ids::SourceId;
use featuregrid_protocol::plan::{ErrorPolicy, FieldPlan, JoinKey, Plan, RecordFormat, ViewPlan};
use featuregrid_tables::sources::LocalTopics;

use super::ChangePlanner;
use super::planner::{ChangeRequest, PlannedChange, new_or_changed_tables};
use crate::services::NodeServices;

impl ChangePlanner {
    /// Refuses a change that needs records which `--log-keep` has deleted, and adds warnings about other missing
    /// records.
    pub(super) async fn check_local_topics(
        &self,
        mut planned: PlannedChange,
        request: &ChangeRequest,
    ) -> Result<PlannedChange, ClassifiedError> {
        if self.services.kafka.is_some() {
            return Ok(planned);
        }

        let services = Arc::clone(&self.services);
        let allow_gap = request.allow_gap;
        let check = move || {
            let Some(log) = services.log.local() else { return Ok(planned) };
            let topics = services.table_sources.local_topics(&planned.served)?;
            let target = Arc::new(planned.target.clone());
            let change = LocalChange { services: &services, log, topics, served: &planned.served, target };

            let tables = change.affected_tables();
            change.check_untrimmed(&tables)?;
            // A tombstone retention is recorded only if the log has ever been compacted.
            if !allow_gap && log.tombstone_retention()?.is_some() {
                change.check_compacted(&tables)?;
            }

            let history = services.plans.history();
            let earlier = Vec::from_iter(history.iter().map(|activation| &*activation.plan));
            planned.losses.extend(change.topics.change_warnings(&earlier, change.served, &change.target));
            Ok::<_, ClassifiedError>(planned)
        };
        background::run(check).await.map_err(ClassifiedError::internal)?
    }
}

struct LocalChange<'a> {
    services: &'a NodeServices,
    log: &'a dyn LocalLog,
    topics: LocalTopics,
    served: &'a Arc<Plan>,
    target: Arc<Plan>,
}

impl LocalChange<'_> {
    fn holder(&self, table: &ViewPlan) -> SourceId {
        self.topics.holder(&self.target, table.source)
    }

    /// The tables that read other records of the log than before, or read them in another way.
    fn affected_tables(&self) -> Vec<&ViewPlan> {
        let changed = new_or_changed_tables(self.served, &self.target);
        let with_topic = self.target.tables().filter(|table| self.target.source_of(table).files().is_none());
        with_topic.filter(|table| changed.contains(table) || !self.was_checked(table)).collect()
    }

    fn describe(&self, table: &ViewPlan) -> String {
        let source = self.target.source_of(table);
        format!("{} `{}`", source.noun(), source.name)
    }

    fn check_untrimmed(&self, tables: &[&ViewPlan]) -> Result<(), ClassifiedError> {
        // Only the records of event sources are trimmed. An event source becomes the holder for the tables of its topic
        // only if one of them is a source with `row_key`. Check such sources first, so that the error names the cause
        // rather than another table of the topic.
        let (with_row_key, others): (Vec<_>, Vec<_>) = tables.iter().copied().partition(|table| table.is_row_view());
        for table in with_row_key.into_iter().chain(others) {
            let checked = self.services.table_sources.check_untrimmed(&self.target, table.source);
            checked.map_err(|error| error.context(self.describe_with_lost_holder(table)))?;
        }
        Ok(())
    }

    /// Also names the other source whose records the table reads until this change, because moving that source is
    /// enough to affect the table.
    fn describe_with_lost_holder(&self, table: &ViewPlan) -> String {
        let described = self.describe(table);
        if self.served.table_of(table.source).is_none() {
            return described;
        }
        let former = self.topics.holder(self.served, table.source);
        if former == table.source || former == self.holder(table) {
            return described;
        }
        format!("{described} would no longer share the records of `{}`", self.served.sources[former].name)
    }

    /// Refuses a table that may need records which compaction has deleted.
    fn check_compacted(&self, tables: &[&ViewPlan]) -> Result<(), ClassifiedError> {
        for table in tables {
            let holder = self.holder(table);
            // Only the records of tables are compacted, never those of an event source.
            if !self.topics.has_records(holder) || !self.served.sources.has_table_log(holder) {
                continue;
            }

            let cause = if self.has_unprotected_key(table) {
                "--log-keep keeps only the last record for each key of the earlier tables of its topic, whose key has a different path, type, format, `reading` or `nulls`".to_owned()
            } else if let rows @ 1.. = self.count_rejected_rows(table)? {
                format!(
                    "it rejects the last record of at least {rows} rows, and --log-keep may have deleted the earlier ones"
                )
            } else {
                continue;
            };
            return Err(ClassifiedError::refused(format!(
                "{} may lack rows, because {cause}; add it with a new name and topic, and push its rows there, or accept the gap with `apply --allow-gap`",
                self.describe(table)
            )));
        }
        Ok(())
    }

    /// Whether the log may have been compacted while no table with this table's key was in force. Each compaction
    /// preserves only the rows of the tables in force at its time.
    fn has_unprotected_key(&self, table: &ViewPlan) -> bool {
        let holder = self.holder(table);
        let history = self.services.plans.history();
        !self.was_checked(table)
            && history.iter().any(|activation| !self.preserves_rows(&activation.plan, table, holder))
    }

    /// Whether compacting the records of `holder` under `plan` preserves the rows of `table`.
    fn preserves_rows(&self, plan: &Plan, table: &ViewPlan, holder: SourceId) -> bool {
        let readers = self.readers(plan, holder);
        if !readers.is_empty() {
            return readers.iter().any(|reader| self.has_same_key(table, plan, *reader));
        }

        // `readers` chooses holders by which sources have records today, so it can miss a table that read `holder`
        // while `plan` was in force. Any table of the topic may have done so, and therefore all must have the same key.
        let topic = plan.source(holder).map(|source| &source.topic);
        let mut of_topic = plan.tables().filter(|other| Some(&plan.source_of(other).topic) == topic);
        of_topic.all(|other| self.has_same_key(table, plan, other.source))
    }

    /// Whether the table is already served with the same holder and key, and so was checked by an earlier change.
    /// Another table with this key proves nothing, because it may have been accepted with `--allow-gap`.
    fn was_checked(&self, table: &ViewPlan) -> bool {
        self.has_same_key(table, self.served, table.source)
            && self.topics.holder(self.served, table.source) == self.holder(table)
    }

    fn has_same_key(&self, table: &ViewPlan, plan: &Plan, other: SourceId) -> bool {
        plan.table_of(other).is_some_and(|other| RowIdentity::of(plan, other) == RowIdentity::of(&self.target, table))
    }

    /// The tables of `plan` that read the records of `holder`.
    fn readers(&self, plan: &Plan, holder: SourceId) -> Vec<SourceId> {
        self.topics.readers(plan).remove(&holder).unwrap_or_default()
    }

    /// Counts the rows whose last record the table would newly reject, while compaction deletes their earlier records.
    ///
    /// For example, a key has the records 1 and 2, and compaction has deleted record 1. If the changed table rejects
    /// record 2, the row should come from record 1, and is lost instead.
    fn count_rejected_rows(&self, table: &ViewPlan) -> Result<usize, ClassifiedError> {
        let holder = self.holder(table);
        let mut rejected = NewlyRejectedRows::new(&self.target, table.source, clock::wall());
        if self.was_checked(table) {
            rejected.ignore_rejected_by(self.served, table.source);
        }

        // Each distinct version of the definitions may have compacted the log by the keys of its tables.
        let mut definitions = BTreeSet::new();
        for activation in self.services.plans.history().iter() {
            let plan = &activation.plan;
            let readers = self.readers(plan, holder);
            let is_new = definitions.insert((self.services.plans.text(plan.index), readers.clone()));
            if is_new && !readers.is_empty() {
                rejected.add_compaction(plan, &readers);
            }
        }

        let mut schemas = OfflineSchemas::new(Some(Arc::clone(&self.services.objects)), None);
        self.log
            .for_each(holder, &mut |partition, record| rejected.add(partition, record, |needed| schemas.get(needed)))
            .map_err(|error| ClassifiedError::of(&error))?;
        Ok(rejected.count())
    }
}

/// What decides whether a record replaces an earlier one. Types matter too: as numbers, `01` and `1` are one key.
#[derive(PartialEq, Eq)]
struct RowIdentity {
    format: RecordFormat,
    /// The fields of the key in the order of their use, without their names.
    fields: Vec<FieldPlan>,
    /// For each part of the key, its expression if it is computed. The inputs are positions in `fields`.
    expressions: Vec<Option<Expression>>,
}

impl RowIdentity {
    fn of(plan: &Plan, table: &ViewPlan) -> Self {
        let mut slots = Vec::new();
        let mut expressions = Vec::new();
        for (_, part) in &table.keys {
            match part.clone() {
                JoinKey::Field(slot) => {
                    slots.push(slot);
                    expressions.push(None);
                }
                JoinKey::Computed(mut expression) => {
                    renumber_inputs(&mut expression, &mut slots);
                    expressions.push(Some(expression));
                }
            }
        }

        let source = plan.source_of(table);
        let fields = slots.into_iter().filter_map(|slot| source.slots().nth(slot));
        let mut fields = Vec::from_iter(fields.cloned());
        for field in &mut fields {
            field.name.clear();
            // Without a computed part, an invalid field yields no key under any `on_error`, so the policy is
            // normalized.
            if expressions.iter().all(Option::is_none) {
                field.rules.on_error = ErrorPolicy::Reject;
            }
        }
        Self { format: source.format.clone(), fields, expressions }
    }
}

/// Replaces each input slot of `expression` by its position in `slots`, to which it is appended. Raw slots cannot be
/// compared, because they change when an unrelated field is added.
fn renumber_inputs(expression: &mut Expression, slots: &mut Vec<usize>) {
    match &mut expression.kind {
        ExpressionKind::Input(slot) => {
            slots.push(*slot);
            *slot = slots.len() - 1;
        }
        ExpressionKind::Call(_, arguments) => {
            for argument in arguments {
                renumber_inputs(argument, slots);
            }
        }
        ExpressionKind::EventTime | ExpressionKind::Literal(_) => {}
    }
}

//! Decides where the records of a table are on a node without Kafka.
//!
//! The embedded log has partitions for each source, not for each topic. The *holder* of a table is the source whose
//! partitions it reads and appends to. An append never changes a holder; only a change of the definitions can.
//!
//! In this file, a table is any source with `has_table_log`: a declared table, or a source with `row_key`, whose
//! records replace each other by key. Other sources with a topic are event sources.

mod warnings;

use std::collections::{BTreeMap, BTreeSet};

use featuregrid_base::log::{EventLog, LogError};
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::ids::SourceId;
use featuregrid_protocol::plan::Plan;

pub struct LocalTopics {
    /// The sources whose partitions have ever had a record.
    filled: BTreeSet<SourceId>,
}

impl LocalTopics {
    pub(super) fn of(log: &dyn EventLog) -> Result<Self, LogError> {
        let ends = log.ends(&log.partitions()?)?;
        let filled = ends.0.into_iter().filter(|(_, end)| *end > 0).map(|(partition, _)| partition.source());
        Ok(Self { filled: filled.collect() })
    }

    #[must_use]
    pub fn has_records(&self, holder: SourceId) -> bool {
        self.filled.contains(&holder)
    }

    /// An event source is its own holder, and so is a table that has records. An empty table, such as a renamed one,
    /// uses the first that exists among these sources with the same topic:
    ///
    /// 1. the last table that has records;
    /// 2. the event source, if one of the tables has `row_key`;
    /// 3. the first table.
    #[must_use]
    pub fn holder(&self, plan: &Plan, source: SourceId) -> SourceId {
        let declared = &plan.sources[source];
        // Below this format level, sources never share their records.
        if !declared.has_table_log() || declared.level < FormatLevel::SHARED_LOCAL_TOPICS || self.has_records(source) {
            return source;
        }

        let of_topic = plan.sources.with_ids().filter(|(_, other)| other.topic == declared.topic);
        let (tables, events): (Vec<_>, Vec<_>) =
            of_topic.filter(|(_, other)| !other.is_derived()).partition(|(_, other)| other.has_table_log());

        let filled = tables.iter().rfind(|(table, _)| self.has_records(*table));
        let has_row_key = tables.iter().any(|(_, table)| table.row_key().is_some());
        let shared_events = events.first().filter(|_| has_row_key);
        filled.or(shared_events).or(tables.first()).map_or(source, |(holder, _)| *holder)
    }

    /// Whether a table that now reads the records of `holder` may have read others under an earlier plan.
    #[must_use]
    pub fn may_have_had_another_holder(&self, earlier: &Plan, table: SourceId, holder: SourceId) -> bool {
        let topic_of = |source: SourceId| earlier.source(source).map(|declared| &declared.topic);
        let Some(topic) = topic_of(table) else { return false };
        // Any other source of that topic which has records may have been the holder.
        self.filled.iter().any(|other| *other != holder && topic_of(*other) == Some(topic))
    }

    /// Groups the tables with a topic by their holder.
    #[must_use]
    pub fn readers(&self, plan: &Plan) -> BTreeMap<SourceId, Vec<SourceId>> {
        let mut readers: BTreeMap<SourceId, Vec<SourceId>> = BTreeMap::new();
        for table in plan.tables().filter(|table| plan.source_of(table).files().is_none()) {
            readers.entry(self.holder(plan, table.source)).or_default().push(table.source);
        }
        readers
    }
}

#[cfg(test)]
mod tests {
    use featuregrid_protocol::definition::compile;
    use featuregrid_protocol::ids::ControlIndex;

    use super::*;

    pub(super) const DEFINITIONS: &str = "
project: p
entities: { e: { join_keys: [k] } }
sources:
  rows: { kafka: { topic: t }, format: json, row_key: [k], fields: { k: k }, event_timestamp: at }
  events: { kafka: { topic: t }, format: json, fields: { k: k }, event_timestamp: at }
tables:
  first: { entity: e, kafka: { topic: t }, format: json, fields: { k: k, x: { path: x, type: int } } }
  second: { entity: e, kafka: { topic: t }, format: json, fields: { k: k, x: { path: x, type: int } } }
feature_views:
  of_rows: { entity: e, source: rows, features: { n: { count: true, window: lifetime } } }
  of_events: { entity: e, source: events, features: { n: { count: true, window: lifetime } } }
";

    #[test]
    fn append_changes_no_holder() {
        let plan = compile(DEFINITIONS, "test", None, ControlIndex(0)).unwrap();
        let sources = [0, 1, 2, 3].map(SourceId);
        for subset in 0..16 {
            for pushed in sources {
                let filled = sources.into_iter().filter(|source| (subset >> source.0) & 1 == 1);
                let mut topics = LocalTopics { filled: filled.collect() };
                let before = topics.readers(&plan);
                topics.filled.insert(topics.holder(&plan, pushed));
                assert_eq!(topics.readers(&plan), before, "{subset:04b}, {pushed:?}");
            }
        }
    }
}

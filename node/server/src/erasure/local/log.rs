//! Applies the erasures of a plan to the embedded log of a node without Kafka. Each erased record is replaced by its
//! *remains*: its offset and times, without its content.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use featuregrid_actors::decode::RawRecord;
use featuregrid_actors::tables::TopicEraser;
use featuregrid_base::error::ClassifiedError;
use featuregrid_base::log::{LocalLog, LogError};
use featuregrid_files::schemas::OfflineSchemas;
use featuregrid_protocol::ids::{PartitionId, SourceId, TopicId};
use featuregrid_protocol::plan::Plan;

use super::check;
use crate::services::NodeServices;

pub(super) struct LogEraser<'a> {
    /// One eraser for each source under which the log stores records.
    topics: BTreeMap<SourceId, TopicEraser>,
    plan: Arc<Plan>,
    schemas: OfflineSchemas,
    is_cancelled: &'a AtomicBool,
}

impl<'a> LogEraser<'a> {
    pub(super) fn new(services: &NodeServices, plan: &Plan, is_cancelled: &'a AtomicBool) -> Result<Self, LogError> {
        let plan = Arc::new(services.plans.history().with_earlier_formats(plan));

        // If several tables read one topic, the embedded log stores its records under only one of their sources, the
        // *holder*. Group the tables by holder. All sources of an embedded log have the same topic id.
        let mut tables_by_holder: BTreeMap<SourceId, Vec<SourceId>> = BTreeMap::new();
        let mut topic_id = TopicId::default();
        for id in plan.sources.ids() {
            tables_by_holder.entry(id).or_default();
            if plan.sources.has_table_log(id) {
                let (log, holder) = services.table_sources.producer(&plan, id)?;
                topic_id = log.topic(PartitionId::of_table(holder));
                tables_by_holder.entry(holder).or_default().push(id);
            }
        }

        Ok(Self {
            topics: tables_by_holder
                .iter()
                .map(|(holder, tables)| (*holder, TopicEraser::new(&plan, topic_id, tables)))
                .collect(),
            plan,
            schemas: OfflineSchemas::new(Some(Arc::clone(&services.objects)), None),
            is_cancelled,
        })
    }

    /// Returns the eraser for a record, after loading the schemas that the record needs. Returns `None` for a source
    /// that was added after the plan.
    pub(super) fn prepare(
        &mut self,
        partition: PartitionId,
        record: &RawRecord<'_>,
    ) -> anyhow::Result<Option<&mut TopicEraser>> {
        check(self.is_cancelled)?;
        let Some(eraser) = self.topics.get_mut(&partition.source()) else { return Ok(None) };
        eraser.prepare(partition, record, |needed| self.schemas.get(needed))?;
        Ok(Some(eraser))
    }

    /// A stored partition as that of each source which has read it, newest first. The keys of any of them can make a
    /// record an erased one.
    pub(super) fn readers(&self, stored: PartitionId) -> Vec<PartitionId> {
        self.plan.sources.sharing_log(stored.source()).rev().map(|source| stored.in_source(source)).collect()
    }

    /// Rewrites the log. For a source with a row key, read-only passes (*surveys*) first find the affected rows.
    pub(super) fn rewrite(mut self, log: &dyn LocalLog) -> Result<(), ClassifiedError> {
        let surveys =
            self.topics.iter().flat_map(|(source, eraser)| eraser.surveys().iter().map(|survey| (*source, *survey)));
        for (source, survey) in Vec::from_iter(surveys) {
            let surveyed = log.for_each(source, &mut |partition, record| {
                if let Some(eraser) = self.prepare(partition, record)? {
                    eraser.survey(survey, partition, record);
                }
                Ok(())
            });
            surveyed.map_err(|error| ClassifiedError::of(&error))?;
        }

        Ok(log.rewrite(&mut |stored, record| {
            for partition in self.readers(stored) {
                if let Some(remains) =
                    self.prepare(partition, record)?.and_then(|eraser| eraser.remains(partition, record))
                {
                    return Ok(Some(remains));
                }
            }
            Ok(None)
        })?)
    }
}

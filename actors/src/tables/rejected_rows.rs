//! Finds the rows of a compacted topic that a new or changed table would lack.
//!
//! A table that rejects a record keeps the previous version of its row. For example, a row has the records v1 and v2.
//! The old table accepts v2, so compaction deletes v1. A new table that rejects v2 then has no version of the row.
//!
//! A *plan* is one version of the compiled definitions. `RowEffect::Nothing` means that a table rejects the record.

use std::collections::BTreeSet;
use std::sync::Arc;

use featuregrid_protocol::ids::{PartitionId, SourceId};
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::schema::ParsedSchema;
use featuregrid_protocol::time::Timestamp;

use super::spool::RowEffect;
use super::trial::VersionDecoder;
use crate::decode::RawRecord;
use crate::schemas::NeededSchema;

pub struct NewlyRejectedRows {
    /// For each plan that may have compacted the topic, its tables of that topic.
    compactions: Vec<Vec<VersionDecoder>>,
    /// The table before the change, if it existed.
    previous: Option<VersionDecoder>,
    now: Timestamp,
    /// The new or changed table.
    new: VersionDecoder,
    /// The partition and the key of each affected row. The key is empty if the new table cannot read it.
    rows: BTreeSet<(PartitionId, Vec<u8>)>,
}

impl NewlyRejectedRows {
    /// `table` is the new or changed table of `target`.
    #[must_use]
    pub fn new(target: &Arc<Plan>, table: SourceId, now: Timestamp) -> Self {
        let new = VersionDecoder::new(target, table, now);
        Self { compactions: Vec::new(), previous: None, now, new, rows: BTreeSet::new() }
    }

    /// Declares that the topic may have been compacted for the tables `readers` of `plan`.
    pub fn add_compaction(&mut self, plan: &Arc<Plan>, readers: &[SourceId]) {
        self.compactions.push(readers.iter().map(|reader| VersionDecoder::new(plan, *reader, self.now)).collect());
    }

    /// Leaves out the records that the table already rejects before the change.
    pub fn ignore_rejected_by(&mut self, served: &Arc<Plan>, table: SourceId) {
        self.previous = Some(VersionDecoder::new(served, table, self.now));
    }

    /// Adds a record. Call it for all records of the topic, in the order of each partition.
    pub fn add<E>(
        &mut self,
        partition: PartitionId,
        record: &RawRecord<'_>,
        mut get_schema: impl FnMut(&NeededSchema) -> Result<Arc<ParsedSchema>, E>,
    ) -> Result<(), E> {
        if record.is_erased() {
            return Ok(());
        }

        let row = self.new.decode_local(record, &mut get_schema)?;
        if row.effect != RowEffect::Nothing {
            // This record supplies the row, so an earlier rejected record no longer matters.
            self.rows.remove(&(partition, row.key));
            return Ok(());
        }

        let mut is_accepted_by_all = |tables: &mut [VersionDecoder]| -> Result<bool, E> {
            for table in tables {
                if table.decode_local(record, &mut get_schema)?.effect == RowEffect::Nothing {
                    return Ok(false);
                }
            }
            Ok(true)
        };
        // Skip a record that was already rejected before the change. Without a previous table, the slice is empty.
        if !is_accepted_by_all(self.previous.as_mut_slice())? {
            return Ok(());
        }

        // The row's earlier records may be gone if, under some plan, every table of the topic accepted this one.
        for tables in &mut self.compactions {
            if is_accepted_by_all(tables)? {
                self.rows.insert((partition, row.key));
                break;
            }
        }
        Ok(())
    }

    #[must_use]
    pub fn count(&self) -> usize {
        self.rows.len()
    }
}

#[cfg(test)]
mod tests {
    use featuregrid_protocol::definition::compile;
    use featuregrid_protocol::ids::ControlIndex;
    use featuregrid_protocol::table_log::TableRecord;

    use super::*;

    const DEFINITIONS: &str = "
project: p
entities: { e: { join_keys: [k] } }
tables:
  texts: { entity: e, kafka: { topic: t }, format: json, fields: { k: k, x: { path: x, type: text } } }
  numbers: { entity: e, kafka: { topic: t }, format: json, fields: { k: k, x: { path: x, type: int } } }
";
    const WORD: &str = r#"{"k": "a", "x": "many"}"#;
    const NUMBER: &str = r#"{"k": "a", "x": 1}"#;

    fn rejected_as_numbers(payloads: &[&str]) -> usize {
        let plan = Arc::new(compile(DEFINITIONS, "test", None, ControlIndex(0)).unwrap());
        let [texts, numbers] = ["texts", "numbers"].map(|name| plan.sources.id_of(name).unwrap());
        let mut rows = NewlyRejectedRows::new(&plan, numbers, Timestamp(0));
        rows.add_compaction(&plan, &[texts]);
        rows.add_compaction(&plan, &[texts, numbers]);
        for payload in payloads {
            let record = TableRecord { payload: Some((*payload).into()), ..TableRecord::default() };
            rows.add(PartitionId(0), &RawRecord::from(&record), |_| Err("JSON has no schemas")).unwrap();
        }
        rows.count()
    }

    #[test]
    fn row_counts_until_it_has_a_later_valid_version() {
        assert_eq!(rejected_as_numbers(&[NUMBER, WORD, WORD]), 1);
        assert_eq!(rejected_as_numbers(&[WORD, NUMBER]), 0);
    }

    #[test]
    fn record_that_was_rejected_before_does_not_count() {
        assert_eq!(rejected_as_numbers(&[NUMBER, "{"]), 0);
    }
}

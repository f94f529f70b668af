//! What a training set needs to know of the loads of the tables whose history it reads.

use std::collections::BTreeMap;
use std::sync::Arc;

use featuregrid_protocol::ids::SourceId;
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::table_log::LoaderCursor;
use featuregrid_protocol::time::Timestamp;

use super::spine::Spine;
use crate::history::HistoryReader;
use crate::ingest::table_log::TableLog;

/// By source of the training set.
pub struct TableLoads(BTreeMap<SourceId, LoaderCursor>);

impl TableLoads {
    /// # Errors
    /// The store does not answer, or an object is damaged.
    pub fn read(plan: &Plan, reader: &HistoryReader, replaced: &[SourceId]) -> anyhow::Result<Self> {
        let mut cursors = BTreeMap::new();
        let mut tables = plan.tables().filter(|table| !replaced.contains(&table.source)).peekable();
        let served = if tables.peek().is_some() { reader.served_plan()? } else { None };
        let (store, runtime) = reader.store();
        for table in tables {
            // The cluster may have added its sources in another order.
            if let Some(id) = served.as_ref().and_then(|served| served.source_id(&table.name)) {
                cursors.insert(table.source, runtime.block_on(TableLog::new(Arc::clone(store), id).refresh())?.cursor);
            }
        }
        Ok(Self(cursors))
    }

    pub fn add_to(&self, plan: &mut Plan) {
        for (source, cursor) in &self.0 {
            plan.sources[usize::from(source.0)].past.first_load_end = cursor.first_load.map(|load| load.end);
        }
    }

    /// Describes the rows of the spine that may need rows which had expired when their files were found.
    #[must_use]
    pub fn expired_rows(&self, plan: &Plan, spine: &Spine) -> Vec<String> {
        let lines = self.0.iter().filter_map(|(id, cursor)| {
            let name = &plan.source(*id)?.name;
            let until = cursor.expired_until?;
            let rows = rows_until(plan, spine, *id, until)?;
            Some(format!("{rows} rows up to {until} may need rows of `{name}` that were past their `ttl` and were not loaded; add --events {name}=PATH"))
        });
        lines.collect()
    }

    /// Describes the rows of the spine for whose time an undated table has only later values.
    #[must_use]
    pub fn early_rows(&self, plan: &Plan, spine: &Spine) -> Vec<String> {
        let lines = self.0.iter().filter_map(|(id, cursor)| {
            let source = plan.source(*id).filter(|source| source.table.as_ref().is_some_and(|it| it.dated.is_none()))?;
            let time = cursor.first_load?.time;
            let rows = rows_until(plan, spine, *id, time)?;
            Some(format!("{rows} rows are from before the first load of `{}` at {time}, and have at best its values of that time", source.name))
        });
        lines.collect()
    }
}

/// The number of rows that read the table at `time` or earlier, if there are any.
fn rows_until(plan: &Plan, spine: &Spine, table: SourceId, time: Timestamp) -> Option<usize> {
    let mut reads = spine.reads(plan);
    reads.retain(|_, view| plan.views[*view].source == table);
    let rows =
        spine.rows.iter().filter(|row| reads.keys().any(|read| row.query(*read).is_some_and(|(at, _)| at <= time)));
    Some(rows.count()).filter(|rows| *rows > 0)
}

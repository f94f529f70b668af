//! What the scenarios `tables` and `changes` share: the loaders and shards of the product, without network and
//! ownership.
//!
//! A loader reads a `topic` or files through its `ports`. It crashes, loses replies and is overtaken by successors.
//! Each `replica` lags, takes snapshots and is restored from them. The `context` has the clock and the results.
//! `erasure` holds the loaders, and rewrites their logs.

mod context;
pub(crate) mod erasure;
mod ports;
mod replica;
mod topic;

use std::cell::RefCell;
use std::fmt::Debug;
use std::ops::Range;
use std::sync::Arc;

use featuregrid_actors::decode::RawRecord;
use featuregrid_actors::listing::SourceFile;
use featuregrid_actors::tables::{LoadError, LoadMode, TableLoader};
use featuregrid_protocol::ids::Offset;
use featuregrid_protocol::plan::{Plan, ViewPlan};
use featuregrid_protocol::table_log::{SegmentHead, TableRecord, TableSegment};
use featuregrid_protocol::time::Span;

pub(crate) use self::context::RunContext;
use self::ports::SimPorts;
pub(crate) use self::replica::TableReplica;
pub(crate) use self::topic::{SimTopic, TopicRecord};
use crate::report::InvariantViolation;

pub(crate) const RANGES: u32 = 2;
pub(crate) const REPLICAS: usize = 2;

pub(crate) trait LoaderWorld {
    /// Identifies a table log.
    type Table: Copy + Debug;

    fn run(&mut self) -> &mut RunContext;

    fn plan(&self) -> &Arc<Plan>;

    /// The view that has the rows.
    fn view(&self, table: Self::Table) -> &ViewPlan;

    fn topic(&self) -> &SimTopic;

    fn segments(&self, table: Self::Table) -> &[TableSegment];

    /// A loader cannot return a violation, so this leaves it in the report.
    fn append(&mut self, table: Self::Table, segment: &TableSegment);

    /// Returns the replica, after it has reached `end`.
    fn follow(&mut self, replica: usize, table: Self::Table, end: Offset) -> &mut TableReplica;

    /// Lets up to `most` pass, in which the sources change.
    fn advance(&mut self, most: Span);

    fn files(&self) -> Vec<SourceFile> {
        Vec::new()
    }

    /// `None` if the file is gone.
    fn file_rows(&self, _: &SourceFile) -> Option<Vec<String>> {
        None
    }

    fn head(&self, table: Self::Table) -> SegmentHead {
        self.segments(table).last().map(|last| last.head.clone()).unwrap_or_default()
    }

    fn new_loader(&self, table: Self::Table) -> TableLoader {
        TableLoader::new(Arc::clone(self.plan()), self.view(table), RANGES, self.head(table), None)
    }
}

/// The loader in `slot` may crash, and usually loads. Returns whether the table log must now have all of the source.
pub(crate) fn step<W: LoaderWorld>(
    world: &RefCell<W>,
    table: W::Table,
    slot: &mut Option<TableLoader>,
) -> Result<bool, InvariantViolation> {
    let chance = |per_mille| world.borrow_mut().run().random.chance(per_mille);
    if chance(50) {
        world.borrow_mut().run().fault("crash");
        *slot = None;
    }
    if !chance(700) {
        return Ok(false);
    }
    let mode = if chance(60) { LoadMode::Compare } else { LoadMode::Periodic };
    load(world, table, slot, mode)
}

/// Like [`step`], but it always loads.
pub(crate) fn load<W: LoaderWorld>(
    world: &RefCell<W>,
    table: W::Table,
    slot: &mut Option<TableLoader>,
    mode: LoadMode,
) -> Result<bool, InvariantViolation> {
    let mut loader = slot.take().unwrap_or_else(|| world.borrow().new_loader(table));
    let changes = world.borrow_mut().run().report.events;
    let ports = SimPorts { world, table, has_faults: true };
    let mut loaded = loader.load(&ports, mode);
    // Most rows may be deleted during an outage, and an operator then confirms that.
    if let Err(LoadError::Refused(_)) = loaded {
        world.borrow_mut().run().mark("refusals");
        loaded = loader.load(&ports, LoadMode::Accept);
    }
    let mut world = world.borrow_mut();
    let run = world.run();
    run.note(format!("{table:?} {mode:?}: {loaded:?}"));
    run.report.violation.take().map_or(Ok(()), Err)?;
    if loader.head().cursor.retained_rows > Some(0) {
        run.mark("retained_rows");
    }
    *slot = (loaded != Err(LoadError::Interrupted)).then_some(loader);
    Ok(loaded.is_ok() && run.report.events == changes)
}

pub(crate) fn records(segments: &[TableSegment], offsets: Range<Offset>) -> impl Iterator<Item = RawRecord<'_>> {
    let Range { start, end } = offsets;
    let first = segments.partition_point(|segment| segment.head.end <= start);
    let records = segments[first..].iter().flat_map(move |segment| segment.records_from(start));
    records.map(|(place, record)| RawRecord::at(place, record)).take_while(move |record| record.offset < end)
}

pub(crate) fn header<'r>(record: &'r TableRecord, name: &str) -> Option<&'r [u8]> {
    record.headers.iter().rfind(|(own, _)| own == name)?.1.as_deref()
}

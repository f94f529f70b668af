//! The steps of an erasure that concern table logs and their replicas (PROTOCOLS X R2, R5 and R7).

use std::cell::RefCell;
use std::sync::Arc;

use featuregrid_actors::decode::{RawRecord, RecordDecoder};
use featuregrid_protocol::erasure::{ErasureKey, ErasureRequest, ErasureSalt};
use featuregrid_protocol::ids::{PartitionId, SourceId};
use featuregrid_protocol::key;
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::position::PartitionPosition;
use featuregrid_protocol::table_log::{TableRecord, TableSegment};
use featuregrid_protocol::time::Span;

use super::ports::SimPorts;
use super::{LoaderWorld, RunContext, TableReplica};
use crate::report::{CheckResult, InvariantViolation};

/// Most first attempts succeed.
const ATTEMPTS_MAX: usize = 30;

/// Holds the loaders of the tables. All that their sources have by then is from before the erasure, also if it is not
/// loaded yet.
pub(crate) fn hold<W: LoaderWorld>(
    world: &RefCell<W>,
    tables: &[W::Table],
    key: &ErasureKey,
) -> Result<Box<ErasureRequest>, InvariantViolation> {
    let request = (0..ATTEMPTS_MAX).find_map(|_| try_hold(world, tables, key));
    let mut world = world.borrow_mut();
    let run = world.run();
    run.fault("erase");
    run.note(format!("{}={}", key.join_key, key.value));
    request.map(Box::new).ok_or_else(|| run.violation("liveness", "the loaders cannot be held".to_owned()))
}

/// `None` if a loader has failed, or the sources have gone on meanwhile.
fn try_hold<W: LoaderWorld>(world: &RefCell<W>, tables: &[W::Table], key: &ErasureKey) -> Option<ErasureRequest> {
    world.borrow_mut().run().advance(Span::seconds(1));
    let now = world.borrow_mut().run().now;
    let mut request = world.borrow().plan().erasures.request(std::slice::from_ref(key), ErasureSalt::default(), now);
    for &table in tables {
        let mut loader = world.borrow().new_loader(table);
        let held = loader.prepare_erasure(&SimPorts { world, table, has_faults: true }, &request);
        let mut world = world.borrow_mut();
        world.run().note(format!("{table:?} is held: {held:?}"));
        let held = held.ok().filter(|held| held.log_end == world.head(table).end && world.run().now == now)?;
        request.tables.insert(world.view(table).source, held);
    }
    Some(request)
}

/// One replica meets the erasure with all its entities on disk (trace X2).
pub(crate) fn evict_one(replicas: &mut [TableReplica], run: &mut RunContext) {
    let replica = &mut replicas[run.random.below(replicas.len() as u64) as usize];
    if replica.evict(usize::MAX) {
        run.mark("evicted_at_erasure");
    }
}

/// Right after the erasure, a base has no entity with the key. Some replicas write none, so that restores also begin
/// with older parts.
pub(crate) fn check_bases(replicas: &mut [TableReplica], key: &ErasureKey, run: &mut RunContext) -> CheckResult {
    for replica in replicas {
        if run.random.chance(500) {
            continue;
        }
        let plan = Arc::clone(replica.shard().plan());
        let mut pages = replica.write_bases().filter(|page| key::parts(&page.key) == [key.value.as_str()]);
        let view =
            pages.find_map(|page| plan.views.iter().find(|it| it.id == page.view && it.keys[0].0 == key.join_key));
        if let Some(view) = view {
            return Err(run.violation("erased_keys_are_gone", format!("a base has {} in {}", key.value, view.name)));
        }
    }
    Ok(())
}

/// A table log, for the rewriting of its segments.
pub(crate) struct LogRewrite<'w> {
    pub(crate) plan: &'w Arc<Plan>,
    pub(crate) source: SourceId,
    pub(crate) segments: &'w mut [TableSegment],
    pub(crate) run: &'w mut RunContext,
}

impl LogRewrite<'_> {
    /// Rewrites random segments, like a pass that is interrupted.
    pub(crate) fn run_partly(mut self) {
        if !self.plan.erasures.is_empty() && self.run.random.chance(200) {
            self.rewrite(400);
        }
    }

    /// Rewrites all segments. Afterwards, no record from before the last erasure `has_key`.
    pub(crate) fn complete(mut self, has_key: impl Fn(&TableRecord) -> bool) -> CheckResult {
        self.rewrite(1000);
        let partition = PartitionId::of_table(self.source);
        let end = self.plan.erasures.all().last().map_or(0, |erasure| erasure.at.get(partition));
        let mut records = self.segments.iter().flat_map(|segment| (segment.head.first..end).zip(&segment.records));
        let Some((offset, _)) = records.find(|(_, record)| has_key(record)) else { return Ok(()) };
        Err(self.run.violation("erased_keys_are_gone", format!("offset {offset} of {partition} still has the key")))
    }

    fn rewrite(&mut self, per_mille: u32) {
        let partition = PartitionId::of_table(self.source);
        let mut decoder = RecordDecoder::without_views(Arc::clone(self.plan), partition, PartitionPosition::start(0));
        for segment in &mut *self.segments {
            if !self.run.random.chance(per_mille) {
                continue;
            }
            let records = segment.records_from(segment.head.first).map(|(place, record)| {
                let remains = decoder.erasure_matcher().remains(&RawRecord::at(place, record));
                remains.inspect(|_| self.run.mark("rewritten_records")).unwrap_or_else(|| record.clone())
            });
            segment.records = records.collect();
        }
    }
}

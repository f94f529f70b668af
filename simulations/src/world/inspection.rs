//! State inspections: a random replica periodically, every written manifest, and all replicas at the end of a run.

use std::hash::Hash as _;
use std::sync::Arc;

use featuregrid_actors::ports::ObjectKey;
use featuregrid_actors::shard::{DigestBuilder, RangeSnapshot, Shard};
use featuregrid_actors::{snapshot, window};
use featuregrid_oracle::ReferenceAsOf;
use featuregrid_protocol::ids::{Incarnation, NodeId, Nonce};
use featuregrid_protocol::manifest::Manifest;
use featuregrid_protocol::position::{self, OffsetVector};
use featuregrid_protocol::range::RangeId;
use featuregrid_protocol::snapshot::SnapshotPage;
use featuregrid_protocol::time::Timestamp;
use xxhash_rust::xxh3::Xxh3;

use super::message::{SimRead, SimReadReply};
use super::{EPOCH, MachineState, SimEvent, SimWorld, source_moves};
use crate::environment::event_queue::SimMicros;
use crate::invariants::ObservedFact;

const INSPECT_INTERVAL: SimMicros = 350_000;

impl SimWorld<'_, '_> {
    /// Inspects a random replica and schedules the next inspection.
    pub(super) fn inspect_random(&mut self) {
        let now = self.heap.now();
        let node = NodeId(self.random.below(self.machines.len() as u64) as u32);
        let pick = self.random.next();
        let machine = &self.machines[node.0 as usize];
        if machine.state == MachineState::On
            && let Some(host) = &machine.node
        {
            let ranges: Vec<RangeId> = host.shard.iter().flat_map(Shard::ranges).collect();
            if !ranges.is_empty() {
                self.inspect(node, ranges[(pick % ranges.len() as u64) as usize], 3);
            }
        }
        self.inspect_feeds();
        self.heap.push(now + INSPECT_INTERVAL, SimEvent::Inspect);
    }

    pub(super) fn inspect_all(&mut self) {
        for node in (0..self.machines.len() as u32).map(NodeId) {
            let host = self.machines[node.0 as usize].node.as_ref();
            let ranges: Vec<RangeId> =
                host.into_iter().flat_map(|host| host.shard.iter()).flat_map(Shard::ranges).collect();
            for range in ranges {
                self.inspect(node, range, 40);
            }
        }
    }

    /// Checks a replica's state and reads some of its keys.
    fn inspect(&mut self, node: NodeId, range: RangeId, keys: usize) {
        let Some(host) = self.machines[node.0 as usize].node.as_mut() else { return };
        let me = host.me;
        let Some(snapshot) = host.shard.as_mut().and_then(|shard| shard.snapshot(range)) else { return };
        self.report_state(me, &snapshot);
        let wall = Timestamp(EPOCH.0 + self.heap.now());
        let first = self.random.next();
        let pages = snapshot.pages.len();
        for step in 0..keys.min(pages) {
            let page = &snapshot.pages[((first + step as u64 * 7) % pages as u64) as usize];
            let at = Timestamp(wall.0 - (first >> 8).wrapping_mul(step as u64 + 1) as i64 % 1_500_000);
            self.probe(node, &snapshot, page, at);
        }
    }

    /// Reads a key directly from the shard and checks the result.
    fn probe(&mut self, node: NodeId, snapshot: &RangeSnapshot, page: &SnapshotPage, at: Timestamp) {
        let Some(host) = self.machines[node.0 as usize].node.as_mut() else { return };
        let plan = self.reference.plan(snapshot.head.index);
        let view = plan.and_then(|plan| plan.views.iter().position(|view| view.id == page.view));
        let (Some(plan), Some(view)) = (plan, view) else { return };
        let Some(shard) = &mut host.shard else { return };
        let Some(reading) = shard.read(view, &page.key, window::AsOf::At(at)) else { return };
        let read = SimRead {
            id: 0,
            view: plan.views[view].name.clone(),
            key: page.key.clone(),
            range: snapshot.head.range,
            as_of: ReferenceAsOf::At(at),
            at_least: OffsetVector::default(),
        };
        let v = position::offsets(&snapshot.head.positions);
        let answer = SimReadReply { read, node: host.me, v, reading };
        self.observer.mark("probes");
        self.compare(&answer);
    }

    fn report_state(&mut self, node: Incarnation, snapshot: &RangeSnapshot) {
        let now = self.heap.now();
        let v = position::offsets(&snapshot.head.positions);
        // The children of a split cannot tell which of their parent's rows were theirs.
        let has_counts = snapshot.head.range.bits == RangeId::bits_of(self.plan.cluster.ranges as usize);
        let Ok((mut accounting, mut expected)) = self.reference.range(snapshot.head.index, &v, snapshot.head.range)
        else {
            return;
        };
        let plan = self.reference.plan(snapshot.head.index);
        // After a gap, replicas can be compared only with each other.
        if plan.is_some_and(|plan| source_moves::has_gap(plan)) {
            accounting =
                snapshot.head.positions.iter().map(|(id, position)| (*id, position.counters.clone())).collect();
            expected.clear();
        }
        let id =
            |name: &str| plan.and_then(|plan| plan.views.iter().find(|view| view.name == name)).map(|view| view.id);
        let rows: Vec<(String, u64, u64)> = expected
            .iter()
            .filter(|_| has_counts)
            .map(|(name, rows)| {
                let actual = id(name).and_then(|id| snapshot.head.rows.get(&id)).map_or(0, |rows| rows.applied);
                (name.to_string(), actual, *rows)
            })
            .collect();
        let hash = hash_of(snapshot, has_counts);
        self.observer.mark("states_compared");
        self.observer
            .note(now, node.node.0, "state", hash, || format!("{} {} {v:?}", snapshot.head.range, snapshot.head.index));
        let fact = ObservedFact::State {
            node,
            range: snapshot.head.range,
            index: snapshot.head.index,
            positions: &snapshot.head.positions,
            hash,
            accounting: &accounting,
            rows: &rows,
        };
        self.observer.observe(now, &fact);
    }

    /// Reports the page digest of a restored range. Takes no snapshot, because the node's own scan must be the first.
    pub(super) fn inspect_recovered(&mut self, node: NodeId, range: RangeId, version: Nonce) {
        let Some(host) = self.machines[node.0 as usize].node.as_mut() else { return };
        let me = host.me;
        let Some(shard) = &mut host.shard else { return };
        let (Some(index), Some(v)) = (shard.index(range), shard.positions(range).map(position::offsets)) else {
            return;
        };
        self.observer.mark("restores");
        let plan = Arc::clone(shard.plan());
        let mut pages = DigestBuilder::default();
        plan.views.iter().for_each(|view| shard.visit(view.id, range, &mut |page| pages.add(page)));
        let state = pages.finish().sha256;
        self.observer
            .observe(self.heap.now(), &ObservedFact::Recovered { node: me, range, version, index, v: &v, state });
    }

    /// Restores a manifest into an empty shard and checks the state.
    pub(super) fn inspect_manifest(&mut self, manifest: &Manifest) {
        let now = self.heap.now();
        if manifest.parts.is_empty() {
            return;
        }
        self.observer.mark(if manifest.parts.len() == 1 { "bases" } else { "deltas" });
        let restored = self.restore(manifest);
        let state = match &restored {
            Ok(snapshot) => Ok((snapshot.head.index, &snapshot.head.positions)),
            Err(why) => Err(why.as_str()),
        };
        // A manifest may get the index of a resume before the positions after its gap.
        let mut expected = manifest.clone();
        if let Some(plan) = self.reference.plan(manifest.index) {
            plan.skip_lost_records(&mut expected.positions);
        }
        self.observer.observe(now, &ObservedFact::Restored { manifest: &expected, state });
        if let Ok(snapshot) = &restored {
            self.report_state(manifest.owner.unwrap_or_default(), snapshot);
        }
    }

    fn restore(&self, manifest: &Manifest) -> Result<RangeSnapshot, String> {
        let range = manifest.range;
        let part = |key: ObjectKey| {
            self.store.object(&key).map(|object| Arc::clone(&object.bytes)).ok_or_else(|| format!("{key} is missing"))
        };
        let parts = manifest
            .parts
            .iter()
            .map(|named| part(ObjectKey::of_part(manifest, named)))
            .collect::<Result<Vec<_>, String>>()?;
        let plan = self.reference.plan(manifest.index).ok_or_else(|| format!("{} is not active", manifest.index))?;
        let mut shard = Shard::new(Arc::clone(plan));
        snapshot::rebuild(&mut shard, manifest, &parts, |index| self.reference.plan(index).cloned())
            .map_err(|error| error.to_string())?;
        shard.snapshot(range).ok_or_else(|| "it holds another range".to_owned())
    }
}

/// Covers everything that a snapshot stores, without the cost of compressing it.
fn hash_of(RangeSnapshot { head, pages }: &RangeSnapshot, has_counts: bool) -> u64 {
    let mut head = head.clone();
    head.rows.retain(|_, _| has_counts);
    let mut hasher = Xxh3::new();
    hasher.update(format!("{head:?}").as_bytes());
    pages.iter().for_each(|page| (page.order(), &page.bytes).hash(&mut hasher));
    hasher.digest()
}

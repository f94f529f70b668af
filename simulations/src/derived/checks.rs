//! The invariants of the scenario.

use featuregrid_actors::window::AsOf;
use featuregrid_protocol::ids::{PartitionId, SourceId};
use featuregrid_protocol::table_log::SegmentHead;
use featuregrid_protocol::time::Span;
use featuregrid_protocol::value::Value;

use super::loading::SegmentWrite;
use super::producer::KEYS;
use super::reference::ReferenceRead;
use super::world::{DerivedWorld, NODES, partitions, start_offset};
use crate::report::CheckResult;

impl DerivedWorld {
    /// A segment continues its log with exactly the events of the parent, and counts all other records.
    pub(super) fn check_segment(&self, SegmentWrite { partition, segment, start }: &SegmentWrite) -> CheckResult {
        let last = self.head(*partition);
        let SegmentHead { first, end, .. } = segment.head;
        let offsets = first.max(*start)..end;
        let known = &self.reference.records[partition.number() as usize];
        let wanted: Vec<_> = offsets.clone().filter(|offset| known[*offset as usize].is_event()).collect();
        let copied: Vec<_> = segment.places.iter().map(|place| place.offset).collect();
        if first != last.end || copied != wanted {
            let found = format!("{first}..{end} follows {} with {copied:?}; the events are {wanted:?}", last.end);
            return Err(self.violation("log_mirrors_parent", found));
        }
        let [before, after] = [&last, &segment.head].map(|it| it.derived().map(|it| it.counts).unwrap_or_default());
        let events = wanted.len() as u64;
        if after.copied != before.copied + events || after.refused + events != before.refused + offsets.count() as u64 {
            return Err(self.violation("no_rows_lost", format!("{first}..{end} leads from {before:?} to {after:?}")));
        }
        Ok(())
    }

    pub(super) fn check_node(&mut self, node: usize) -> CheckResult {
        let plan = self.plan();
        plan.derivations()
            .loaded_derived()
            .flat_map(partitions)
            .try_for_each(|partition| self.check_clock(node, partition))?;
        plan.derivations().derived_sources().into_iter().try_for_each(|source| self.check_token(node, source))?;
        let key = self.random.below(KEYS);
        self.check_reads(node, key)
    }

    /// Files of the event history begin with this time, and backfills choose their files by it (trace L6).
    fn check_clock(&self, node: usize, partition: PartitionId) -> CheckResult {
        let start = start_offset(&self.plan(), partition);
        let Some(position) = self.nodes[node].positions().get(&partition).filter(|it| it.next >= start) else {
            return Ok(());
        };
        let wanted = self.reference.newest(partition.number() as usize, position.next);
        if position.max == wanted {
            return Ok(());
        }
        let found = format!("{partition} has the maximum {} at {}, not {wanted}", position.max, position.next);
        Err(self.violation("clock_follows_parent", found))
    }

    /// A read with the token of the last payments waits until the derived source has them.
    fn check_token(&mut self, node: usize, source: SourceId) -> CheckResult {
        let plan = self.plan();
        let mut token = self.ends();
        token.0.retain(|partition, _| partition.source() == plan.sources.root_source(source));
        let mut at_least = token.clone();
        plan.sources.follow_parent(source, &mut at_least);
        let reached = self.nodes[node].offsets();
        if !reached.covers(&at_least) {
            return Ok(());
        }
        self.mark("reads_with_token");
        if token.0.iter().all(|(partition, next)| reached.get(partition.in_source(source)) >= *next) {
            return Ok(());
        }
        Err(self.violation("token_sees_event", format!("{token:?} is answered at {reached:?}")))
    }

    /// Each value is right, or has a flag that a repair is going to remove.
    fn check_reads(&mut self, node: usize, key: u64) -> CheckResult {
        let plan = self.plan();
        let reached = self.nodes[node].offsets();
        let as_of = self.now + Span::TICK;
        let may_have_flag = !self.due_repairs().is_empty();
        for (index, view) in plan.views.iter().enumerate().filter(|(_, view)| plan.sources.is_derived(view.source)) {
            let ends = std::array::from_fn(|number| reached.get(PartitionId(number as u32).in_source(view.source)));
            let read = ReferenceRead { view: &view.name, key, ends, as_of };
            let encoded = plan.key_encoder().encode_read_key(view, [key.to_string().as_str()].into_iter());
            self.report.reads += 1;
            for (feature, found) in view.results().zip(self.nodes[node].read(index, &encoded, AsOf::At(as_of)).readings)
            {
                let wanted = self.reference.value(&read, feature);
                let is_right = found.value == Value::Int(wanted.into()) || wanted == 0 && found.value == Value::Null;
                let describe =
                    || format!("node {node} at {ends:?}, {}:{feature} of {key}: {found:?} for {wanted}", view.name);
                if found.partial_coverage || found.inexact_input && !may_have_flag {
                    return Err(self.violation("flags_are_repaired", describe()));
                }
                if !is_right && !found.inexact_input {
                    self.report.differing += 1;
                    return Err(self.violation("reads_equal_oracle", describe()));
                }
                if !is_right {
                    self.mark("approximate_values");
                } else if wanted != 0 && !found.inexact_input {
                    self.mark("exact_values");
                }
            }
        }
        Ok(())
    }

    /// When no repair is due, all values are right, and the replicas are equal.
    pub(super) fn check_settled(&mut self) -> CheckResult {
        for node in 0..NODES {
            (0..KEYS).try_for_each(|key| self.check_reads(node, key))?;
        }
        let [one, other] = self.nodes.each_mut().map(|node| (node.shard.digest(), node.positions().clone()));
        if one == other {
            Ok(())
        } else {
            Err(self.violation("state_is_function_of_logs", format!("{one:?} and {other:?}")))
        }
    }

    /// An idle run would pass all other checks.
    pub(super) fn check_activity(&self) -> CheckResult {
        let count = |name| self.report.marks.get(name).copied().unwrap_or(0);
        if count("segments") >= 20
            && count("exact_values") >= 200
            && count("refilled_lookups") >= 500
            && !self.report.faults.is_empty()
        {
            return Ok(());
        }
        Err(self.violation("liveness", format!("the run has done too little: {:?}", self.report.marks)))
    }
}

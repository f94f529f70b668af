//! Samples metrics at scrape time from the same data as `featuregrid status`, so that the two agree.
//!
//! A metric with a fixed set of label values is an array with one entry for each value, in the order of its help text
//! in `telemetry::names`. For example, `store_bytes` has a counter for `read` and one for `written`, and so is zipped
//! with `[bytes_read, bytes_written]`. For other metrics, `of` selects the counter with the given label values.
//!
//! The status has totals, not increments. `raise` advances a counter to such a total.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use featuregrid_actors::replicas::ReplicaState;
use featuregrid_base::clock;
use featuregrid_base::log::LogError;
use featuregrid_object_store::snapshot_cache::SnapshotCacheStats;
use featuregrid_protocol::lifetime_limits::LifetimeLimit;
use featuregrid_protocol::plan::{Plan, SourcePlan};
use featuregrid_protocol::position::{PartitionPositions, offsets, t_max};
use featuregrid_protocol::time::{Span, Timestamp};

use crate::cluster::peers::ClusterMember;
use crate::cluster::snapshots::SnapshotStats;
use crate::node::Node;
use crate::node::clock_check::clock_offset;
use crate::node::status::{NodeStatus, status};
use crate::routing::LoaderStatus;
use crate::telemetry::metrics::{ROW_OUTCOMES, SampledMetrics, labels, of, raise, seconds};
use crate::telemetry::names;
use crate::telemetry::names::MEMBER_STATES;

/// Metrics matter most while the brokers are unreachable, so a scrape waits for them only briefly.
const LOG_ENDS_TIMEOUT: Duration = Duration::from_secs(1);

/// Fetches the end offsets of the log and the status of the shards, and updates the metrics.
pub(super) async fn sample(node: &Node) {
    // Only the lag needs the end offsets; on failure it uses the last known ones.
    if let Err(error) = refresh_log_ends(node).await {
        tracing::debug!(%error, "cannot read the end offsets of the log");
    }

    let state = status(node).await;
    node.metrics.sampled.set(node, &state);
    node.metrics.sinks.set(&node.sinks.statuses());
    // The report is restricted to neither one view nor one feature.
    let health = node.health.recent_report(&node.router.plan(), None, None);
    node.metrics.health.set(&health.features, node.health.sampler.dropped());
    let loaders = node.tables.statuses();
    let loader_samples = loaders.iter().map(|loader| {
        let state_name = loader.state().0;
        (&*loader.table, state_name, node.tables.lag(&loader.table).unwrap_or(loader.lag))
    });
    node.metrics.tables.set(LoaderStatus::STATES, loader_samples);
    node.metrics.tables.set_rows(&node.tables.ledgers());
    node.metrics.derived.set(&node.derived.known());
    node.metrics.erasure.pending.set(seconds(node.erasures.pending_for()));
}

async fn refresh_log_ends(node: &Node) -> Result<(), LogError> {
    // The brokers have not answered since the start.
    if !node.progress.rebuild.has_begun() {
        return Ok(());
    }

    let log = Arc::clone(&node.log);
    let progress = Arc::clone(&node.progress);
    let mut partitions = node.partitions();
    partitions.retain(|partition| !progress.faults.contains(partition.source()));
    let task = tokio::task::spawn_blocking(move || {
        for partition in partitions {
            progress.set_log_end(partition, log.bounds(partition)?.end);
        }
        Ok(())
    });
    match tokio::time::timeout(LOG_ENDS_TIMEOUT, task).await {
        Ok(Ok(result)) => result,
        // A timeout, or a panic in the task, which has already been logged.
        Err(_) | Ok(Err(_)) => Ok(()),
    }
}

impl SampledMetrics {
    fn set(&self, node: &Node, state: &NodeStatus) {
        let plan = node.router.plan();
        let positions: PartitionPositions =
            state.partitions.iter().map(|partition| (partition.partition, partition.position.clone())).collect();

        self.set_views(state, &plan, &positions);
        node.metrics.show_view_cpu(&plan);
        self.set_ingest(node, state, &plan);
        self.set_reads_and_memory(node, state);
        self.set_members(node, state);
        self.set_ownership(node, state);
        self.set_store_and_snapshots(node, state);
        self.set_staleness(node, &plan, &positions);

        self.clock_offset.set(clock_offset(&*node.objects).map_or(0.0, |offset| offset.0 as f64 / 1e6));
        self.recovery_records.set(state.recovery.rebuild.records);
        self.recovery_time.set(seconds(state.recovery.rebuild.took));
        let total = &state.store.usage.total;
        for (counter, billed) in self.store_billed.iter().zip([total.billed_writes, total.billed_reads]) {
            raise(counter, billed);
        }

        self.set_history_and_backfill(node, state, &plan);
        for (gauge, limit) in self.lifetime_limits.iter().zip(LifetimeLimit::ALL) {
            gauge.set(limit.usage(&plan, node.plans.format_level()).ratio());
        }
        self.accounting.set(u64::from(state.accounting_holds));
    }

    fn set_views(&self, state: &NodeStatus, plan: &Plan, positions: &PartitionPositions) {
        for view in &state.views {
            for (outcome, rows) in ROW_OUTCOMES.into_iter().zip([view.applied, view.duplicate, view.rejected]) {
                raise(&of(&self.rows, &names::VIEW_ROWS, &[&view.name, outcome]), rows);
            }
        }

        for (id, source) in plan.sources.followed().filter(|(_, source)| !source.has_segments()) {
            let copies = state.copies.get(&id).map_or(0, |copies| copies.count);
            raise(&of(&self.partition_copies, &names::PARTITION_COPIES, &[&source.name]), copies);
        }

        let now = clock::wall();
        for view in plan.views.iter().filter(|view| view.table.is_none()) {
            // The newest event time of the source, or `Timestamp::MIN` if it has no events.
            let newest = t_max(positions, view.source);
            if newest > Timestamp::MIN {
                let labels = labels(&names::FEATURE_FRESHNESS, &[&view.name]);
                self.freshness.get_or_create(&labels).set(seconds(now - newest));
            }
        }
    }

    fn set_ingest(&self, node: &Node, state: &NodeStatus, plan: &Plan) {
        for partition in &state.partitions {
            let topic = plan.source(partition.partition.source()).map(SourcePlan::log_name).unwrap_or_default();
            let number = partition.partition.number().to_string();
            let lag = partition.log_end.saturating_sub(partition.position.next);
            self.lag.get_or_create(&labels(&names::CONSUMER_LAG, &[&topic, &number])).set(lag);
        }
        self.halted.set(state.partitions.iter().filter(|partition| partition.halted.is_some()).count() as u64);
        for (gauge, count) in self.schemas.iter().zip(node.schemas.census().counts()) {
            gauge.set(count as u64);
        }
        self.paused.set(u64::from(state.paused));
    }

    fn set_reads_and_memory(&self, node: &Node, state: &NodeStatus) {
        for (gauge, bytes) in self.state.iter().zip([state.bytes, state.evicted_bytes]) {
            gauge.set(bytes);
        }
        raise(&self.reloaded, state.reloaded);
        raise(&self.scanned_evicted, state.scanned_evicted);
        let admission = node.router.admission().status();
        for (counter, count) in self.refused_reads.iter().zip(admission.refused) {
            raise(counter, count);
        }
        self.reads_in_flight.set(admission.in_flight as u64);
        self.reply_bytes.set(admission.reply_bytes as u64);
        raise(&self.merged_tiles, state.merged_tiles);
        raise(&self.unmatched_retractions, state.unmatched_retractions);
        self.budget.set(state.memory_budget);
        for (gauge, bytes) in self.memory.iter().zip(state.memory.uses) {
            gauge.set(bytes);
        }
        self.memory_limit.set(state.memory.limit);
        self.memory_needed.set(state.memory.needed);
        for (gauge, keys) in self.actors.iter().zip([state.keys - state.evicted, state.evicted]) {
            gauge.set(keys);
        }
    }

    fn set_members(&self, node: &Node, state: &NodeStatus) {
        let states: Vec<&str> = match &node.cluster_members {
            Some(cluster_members) => cluster_members.all().iter().map(ClusterMember::state).collect(),
            // A single node counts as one member in the state `alive`.
            None => vec![MEMBER_STATES[0]],
        };
        for (gauge, label) in self.members.iter().zip(MEMBER_STATES) {
            gauge.set(states.iter().filter(|member_state| **member_state == label).count() as u64);
        }
        let fed_by_peers =
            state.partitions.iter().filter(|status| node.progress.is_fed_remotely(status.partition)).count();
        for (gauge, partitions) in self.partitions.iter().zip([state.partitions.len() - fed_by_peers, fed_by_peers]) {
            gauge.set(partitions as u64);
        }
    }

    fn set_ownership(&self, node: &Node, state: &NodeStatus) {
        let owned = node.ownership.owned().all();
        let count_replicas =
            |is_counted: fn(ReplicaState) -> bool| node.router.replicas().view().ranges_where(is_counted).len();
        // The states are ordered by lifecycle, so this counts the replicas that are serving or draining.
        let held = count_replicas(|replica| replica >= ReplicaState::Serving);
        let starting = count_replicas(|replica| matches!(replica, ReplicaState::Restoring | ReplicaState::CatchingUp));
        for (gauge, ranges) in self.ranges.iter().zip([owned.len(), held, starting]) {
            gauge.set(ranges as u64);
        }
        for (counter, ranges) in self.moves.iter().zip(node.ownership.owned().moves()) {
            raise(counter, ranges);
        }

        let counters = node.ownership.counters();
        self.move_pause.set(seconds(Span(counters.longest_pause.load(Ordering::Relaxed))));
        raise(&self.lease_questions, counters.lease_questions.load(Ordering::Relaxed));
        raise(&self.refused_effects, counters.refused_effects.load(Ordering::Relaxed));
        self.epoch.set(owned.values().map(|manifest| manifest.epoch.0).max().unwrap_or(0));
        self.lease.set(u64::from(node.is_leased()));
        self.control_index.set(state.index.0);
    }

    fn set_store_and_snapshots(&self, node: &Node, state: &NodeStatus) {
        let used = &state.store.usage;
        for (counter, count) in self.store.iter().zip(used.outcomes) {
            raise(counter, count);
        }
        for (counter, bytes) in self.store_bytes.iter().zip([used.bytes_read, used.bytes_written]) {
            raise(counter, bytes);
        }
        let SnapshotCacheStats { bytes, hits, misses } = node.objects.cache_stats();
        self.cached_part_bytes.set(bytes);
        for (counter, count) in self.parts_read.iter().zip([hits, misses]) {
            raise(counter, count);
        }

        // A base is a full snapshot, and a delta has only changes. `quiet` counts the times that an idle range needed
        // neither. `alarm` means that the `oldest` snapshot is overdue.
        let SnapshotStats { bases, deltas, quiet, failed, bytes, pending_bytes, oldest, alarm } = state.durability;
        self.snapshot_age.set(seconds(oldest));
        for (counter, count) in self.snapshots.iter().zip([bases, deltas, quiet, failed]) {
            raise(counter, count);
        }
        raise(&self.snapshot_bytes, bytes);
        self.snapshot_debt.set(pending_bytes);
        self.snapshot_alarm.set(u64::from(alarm));
    }

    fn set_staleness(&self, node: &Node, plan: &Plan, positions: &PartitionPositions) {
        let applied_offsets = offsets(positions);
        for (id, source) in plan.sources.followed() {
            if let Some(staleness) = node.progress.staleness(id, &applied_offsets) {
                self.staleness.get_or_create(&labels(&names::STALENESS, &[&source.name])).set(seconds(staleness));
            }
        }
    }

    fn set_history_and_backfill(&self, node: &Node, state: &NodeStatus, plan: &Plan) {
        if let Some(history) = &state.history {
            raise(&self.history_events, history.events);
            raise(&self.history_bytes, history.bytes);
            raise(&self.history_missing, history.missing);
            for (partition, lag) in &history.lag {
                let topic = plan.source(partition.source()).map(SourcePlan::log_name).unwrap_or_default();
                let number = partition.number().to_string();
                self.history_lag.get_or_create(&labels(&names::HISTORY_LAG, &[&topic, &number])).set(*lag);
            }
        }

        self.backfill_running.set(u64::from(plan.backfill().is_some()));
        let backfill = plan.backfill().map(|_| node.backfills.progress()).unwrap_or_default();
        for (gauge, records) in self.backfill_records.iter().zip([backfill.done, backfill.left]) {
            gauge.set(records);
        }
    }
}

//! Orders of events that simulated runs reach rarely or never: their nodes have one shard and no failing restores.

use featuregrid_protocol::ids::Epoch;

use super::*;
use crate::replicas::ReplicaState::{self, Absent, CatchingUp, Draining, Restoring, Serving};

fn range(index: usize) -> RangeId {
    RangeId::split_evenly(4)[index]
}

fn set(indexes: &[usize]) -> RangeSet {
    indexes.iter().copied().map(range).collect()
}

fn positions(indexes: &[usize]) -> RangePositions {
    set(indexes).iter().map(|range| (range, BTreeMap::new())).collect()
}

fn at(seconds: i64) -> MonotonicTime {
    MonotonicTime(seconds * 1_000_000)
}

fn commands(table: &mut ReplicaTable, seconds: i64) -> Vec<ReplicaCommand> {
    table.advance(at(seconds));
    std::iter::from_fn(|| table.next_command()).collect()
}

fn states(table: &ReplicaTable) -> Vec<ReplicaState> {
    table.view(at(0)).states().map(|(_, state)| state).collect()
}

fn restore(id: u64, indexes: &[usize], cause: RestoreCause) -> ReplicaCommand {
    ReplicaCommand::Restore { id: RestoreId(id), ranges: set(indexes), cause }
}

fn starting() -> ReplicaTable {
    let mut table = ReplicaTable::new(&RangeId::split_evenly(4), &set(&[0, 1]));
    assert_eq!(commands(&mut table, 0), [restore(1, &[0, 1], RestoreCause::Recovery)]);
    table
}

fn serving() -> ReplicaTable {
    let mut table = starting();
    table.on_restored(at(0), RestoreId(1), positions(&[0, 1]));
    assert_eq!(commands(&mut table, 0), [ReplicaCommand::Attach { id: RestoreId(1), positions: positions(&[0, 1]) }]);
    table.on_caught_up(RestoreId(1), &set(&[0, 1]));
    table
}

#[test]
fn effects_need_a_serving_owner_with_a_lease() {
    let mut table = serving();
    table.set_role(range(0), ReplicaRole::Owner(Epoch(7)));
    table.set_role(range(1), ReplicaRole::Releasing);
    table.set_role(range(2), ReplicaRole::Owner(Epoch(3)));
    let rights = table.view(at(2)).rights;
    assert_eq!([0, 1, 2].map(|index| rights.epoch(range(index), at(1))), [Some(Epoch(7)), None, None]);
    assert_eq!(rights.epoch(range(0), at(2)), None);
}

#[test]
fn placement_must_settle_but_ownership_need_not() {
    let mut table = serving();
    table.set_demands(at(0), |_| ReplicaDemand::Hold);
    assert_eq!(commands(&mut table, 0), []);
    table.set_role(range(3), ReplicaRole::Standby);
    assert_eq!(commands(&mut table, 0), [restore(2, &[3], RestoreCause::Assignment)]);
    assert_eq!(commands(&mut table, 1), [], "one restore at a time");
    table.on_restored(at(1), RestoreId(2), positions(&[3]));
    assert_eq!(commands(&mut table, 1)[1], restore(3, &[2], RestoreCause::Assignment));
}

#[test]
fn incomplete_restore_is_dropped_and_retried_later() {
    let mut table = starting();
    table.on_restored(at(0), RestoreId(1), positions(&[0]));
    assert_eq!(commands(&mut table, 4), [ReplicaCommand::Drop(set(&[0, 1]))]);
    assert_eq!(commands(&mut table, 5), [restore(2, &[0, 1], RestoreCause::Recovery)]);
}

#[test]
fn restore_into_a_lost_shard_ends_before_it_is_repeated() {
    let mut table = starting();
    table.on_shard_lost(&set(&[1, 2]));
    table.on_shard_back(&set(&[1, 2]));
    assert_eq!(commands(&mut table, 0), []);
    table.on_restored(at(0), RestoreId(1), positions(&[0, 1]));
    assert_eq!(
        commands(&mut table, 0),
        [ReplicaCommand::Drop(set(&[0, 1])), restore(2, &[0, 1], RestoreCause::Recovery)]
    );
    assert!(!table.view(at(0)).has_started);
}

#[test]
fn lost_shard_affects_only_its_ranges_and_late_reports_are_ignored() {
    let mut table = serving();
    table.on_shard_lost(&set(&[1, 2]));
    assert_eq!(states(&table), [Serving, Restoring, Absent, Absent]);
    assert_eq!(commands(&mut table, 0), [ReplicaCommand::Detach(set(&[1]))]);
    table.on_detached(&set(&[1]));
    assert_eq!(commands(&mut table, 0), [ReplicaCommand::Drop(set(&[1]))]);
    table.on_shard_back(&set(&[1, 2]));
    assert_eq!(commands(&mut table, 0), [restore(2, &[1], RestoreCause::Recovery)]);
    table.on_restored(at(0), RestoreId(2), positions(&[1]));
    table.on_caught_up(RestoreId(1), &set(&[1]));
    assert_eq!(states(&table), [Serving, CatchingUp, Absent, Absent]);
}

#[test]
fn last_replica_stays_and_a_draining_one_can_be_claimed() {
    let mut table = serving();
    table.set_demands(at(0), |_| ReplicaDemand::Release);
    assert_eq!(commands(&mut table, 9), []);
    table.set_role(range(0), ReplicaRole::Standby);
    assert_eq!(commands(&mut table, 9), [ReplicaCommand::Detach(set(&[1]))]);
    assert_eq!(states(&table), [Serving, Draining, Absent, Absent]);
    table.set_role(range(1), ReplicaRole::Owner(Epoch(2)));
    assert_eq!((states(&table)[1], commands(&mut table, 9)), (Restoring, vec![]));
    table.on_detached(&set(&[1]));
    assert_eq!(commands(&mut table, 9), [ReplicaCommand::Drop(set(&[1])), restore(2, &[1], RestoreCause::Assignment)]);
}

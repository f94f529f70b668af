//! W1 is reproducible, has the declared size and shares, and its expected counts match the reference implementation.

use std::collections::BTreeMap;

use featuregrid_oracle::{ReferenceModel, ReferenceRecord};
use featuregrid_protocol::definition;
use featuregrid_protocol::ids::{ControlIndex, Offset};
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::position::OffsetVector;

use super::*;

fn plan() -> Plan {
    definition::compile(DEFINITIONS, "fraud.yaml", None, ControlIndex(0)).unwrap()
}

fn check(parameters: W1Parameters) -> ExpectedCounts {
    let mut workload = W1Workload::new(parameters);
    let mut oracle = ReferenceModel::new();
    let plan = plan();
    let view = plan.views[0].id;
    oracle.activate(ControlIndex(0), OffsetVector::default(), plan);
    let mut next: BTreeMap<PartitionId, Offset> = BTreeMap::new();
    for produced in workload.by_ref() {
        let offset = next.entry(produced.partition).or_default();
        let GeneratedRecord { log_timestamp, payload, .. } = produced;
        let record = ReferenceRecord { offset: *offset, log_timestamp, admit: false, payload };
        oracle.push(produced.partition, record).unwrap();
        *offset += 1;
    }
    let totals = oracle.state_at(ControlIndex(0), &OffsetVector(next)).unwrap().totals();
    let view = totals.views.get(&view).copied().unwrap_or_default();
    let expected = workload.expected();
    let judged = ExpectedCounts {
        records: totals.records,
        late: totals.late,
        dead_lettered: totals.dead_lettered,
        tombstones: totals.tombstones,
        unmatched: totals.unmatched,
        routed: totals.routed,
        rejected: view.rejected,
    };
    assert_eq!(judged, expected);
    assert_eq!(view.rows, expected.routed + expected.rejected);
    expected
}

#[test]
fn expected_counts_match_reference() {
    let expected = check(W1Parameters::new(7, 100_000));
    assert_eq!(expected.records, 100_000);
    assert!((900..1100).contains(&expected.late), "{expected:?}");
    assert!((60..140).contains(&expected.dead_lettered), "{expected:?}");
    assert_eq!(expected.tombstones, 0);
}

#[test]
fn expected_counts_hold_for_extreme_parameters() {
    // Minutes between the records of a partition: a late one waits until its partition allows it.
    check(W1Parameters { late: 20_000, ..W1Parameters::new(1, 2_000) });
    check(W1Parameters { users: 1, span: Span::seconds(30 * 86_400), ..W1Parameters::new(2, 20_000) });
    let odd = W1Parameters { partitions: 1, malformed: 30_000, tombstones: 30_000, ..W1Parameters::new(3, 5_000) };
    let expected = check(odd);
    assert!(expected.tombstones > 1_000 && expected.rejected > 300, "{expected:?}");
    assert_eq!(check(W1Parameters::new(4, 0)), ExpectedCounts::default());
}

#[test]
fn definitions_match_workload_constants() {
    let plan = plan();
    assert_eq!(plan.views.iter().map(|view| view.features.len()).collect::<Vec<_>>(), [30]);
    assert_eq!(plan.sources[0].allowed_lateness, ALLOWED_LATENESS);
    assert!(LATE_BY > ALLOWED_LATENESS + W1Parameters::new(0, 0).disorder);
}

#[test]
fn equal_parameters_make_equal_records() {
    let records = |seed| W1Workload::new(W1Parameters::new(seed, 1_000)).collect::<Vec<_>>();
    assert_eq!(records(5), records(5));
    assert_ne!(records(5), records(6));
}

#[test]
fn records_are_of_the_declared_size_and_spread() {
    let records: Vec<GeneratedRecord> = W1Workload::new(W1Parameters::new(7, 20_000)).collect();
    let bytes: usize = records.iter().filter_map(|record| record.payload.as_ref()).map(Vec::len).sum();
    let mean = bytes / records.len();
    assert!((290..330).contains(&mean), "{mean} bytes");
    let first = records.first().unwrap().log_timestamp;
    let last = records.last().unwrap().log_timestamp;
    assert_eq!(first, W1Parameters::new(7, 1).start);
    assert!(last - first > Span::seconds(48 * 3600 - 60) && last - first < Span::seconds(48 * 3600));
    for partition in 0..4 {
        let share = records.iter().filter(|record| record.partition == PartitionId(partition)).count();
        assert!(share > 3_000, "partition {partition}: {share}");
    }
    let users: std::collections::BTreeSet<_> = records.iter().map(|record| &record.key).collect();
    assert!(users.len() > 8_000, "{} users", users.len());
}

#[test]
fn example_of_the_manual_differs_only_in_its_version() {
    let example = include_str!("../../../../docs/examples/fraud.yaml");
    let (_, after_comment) = DEFINITIONS.split_once('\n').unwrap();
    assert!(example.ends_with(&format!("version: 2\n{after_comment}")));
}

//! The doubts that remain after a cancelled `import --append` whose events have flagged keys.

use featuregrid_protocol::backfill::{BackfillEnd, BackfillRequest, PartitionBackfill};
use featuregrid_protocol::control::{ControlChange, ControlEntry};
use featuregrid_protocol::definition::next_plan;
use featuregrid_protocol::format_level::FormatLevel;
use featuregrid_protocol::frame::DecodedChunk;
use featuregrid_protocol::ids::{Incarnation, Nonce};
use featuregrid_protocol::import::{ImportChange, ImportId, ImportScope, SourceImport};
use featuregrid_protocol::position::{ActivationPoint, OffsetVector, PartitionCounters};
use featuregrid_protocol::row::RowBatch;

use super::*;

fn activate(node: &mut TestNode, change: ControlChange) {
    let index = ControlIndex(node.plan.index.0 + 1);
    let entry = ControlEntry { index, change, coordinator: Incarnation::default(), nonce: Nonce(0) };
    let point = ActivationPoint::default();
    node.plan = Arc::new(next_plan(Some(&*node.plan), &entry, FormatLevel::NEWEST, &point).unwrap());
    assert!(node.shard.switch(Arc::clone(&node.plan), &point.offsets).is_empty());
}

fn import_partition(plan: &Plan) -> PartitionId {
    PartitionId::import(plan.sources.id_of("enriched").unwrap())
}

/// A replica that has begun to append two payments.
fn appending_replica() -> TestNode {
    let mut node = TestNode::new(SHOP);
    let source = node.plan.sources.id_of("payments").unwrap();
    let import = SourceImport {
        id: ImportId(1),
        until: at("13:00:00"),
        rows: 2,
        newest: at("12:00:00"),
        newest_missing: Timestamp::MIN,
    };
    let request = BackfillRequest {
        definitions: SHOP.into(),
        partitions: [(import_partition(&node.plan), PartitionBackfill::from_offset(0))].into(),
        import: Some(ImportChange { scope: ImportScope::Addition, ..ImportChange::replacing_all(source, import) }),
        ..BackfillRequest::default()
    };
    let change = ControlChange::backfill(FormatLevel::NEWEST, SHOP.to_owned(), OffsetVector::default(), request);
    activate(&mut node, change);
    node
}

/// Applies the first imported payment, for which an inexact lookup found no category.
fn apply_doubt(node: &mut TestNode) {
    let prepared = node.plan.backfill().unwrap().views.iter().find(|view| view.name == "by_category").unwrap();
    let counter = prepared.doubt_counters(&prepared.ladders[0]).unwrap().of_day(at("12:00:00"));
    let mut deltas = PartitionCounters::default();
    deltas.views.entry(counter).or_default().rows = 1;

    let chunk = DecodedChunk {
        index: node.plan.index,
        from: 0,
        to: 1,
        max_before: Timestamp::MIN,
        max_after: at("12:00:00"),
        last_before: None,
        last_after: None,
        deltas,
        rows: RowBatch::default(),
    };
    let frame = chunk.into_local_frame(import_partition(&node.plan).backfill());
    node.shard.apply(&frame, &node.shard.ranges().collect());
}

/// Records a known defect: neither replica should flag the value. Stored positions do not distinguish the doubts of
/// the cancelled import from those of earlier imports, which must stay.
#[test]
fn cancelled_append_leaves_a_needless_flag_on_the_replica_that_read_a_doubt() {
    let mut replicas = [appending_replica(), appending_replica()];
    apply_doubt(&mut replicas[0]);

    for node in &mut replicas {
        activate(node, ControlChange::EndBackfill { definitions: SHOP.to_owned(), end: BackfillEnd::Cancelled });
    }

    let [ahead, behind] = replicas.map(|mut node| node.read("by_category", "food", "total", at("13:00:00")));
    assert_eq!(ahead.value, behind.value);
    assert_eq!([ahead.inexact_input, behind.inexact_input], [true, false]);
}

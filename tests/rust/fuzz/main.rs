//! Fuzzes every format that is read from a store. Inputs get valid checksums, so that they reach the decoders behind
//! the checksum test. `payloads` fuzzes the record formats, and `schemas` the compilers of their schemas.
#![no_main]

mod payloads;
mod schemas;

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};

use featuregrid_actors::decode::{RawRecord, RecordDecoder, RecordHeaders};
use featuregrid_actors::health::{HourProfiles, ReferenceProfiles};
use featuregrid_actors::shard::{RangeSnapshot, Shard};
use featuregrid_protocol::codec::{StoredRecord, decode, decode_body, encode_body};
use featuregrid_protocol::control::{ControlDecision, ControlEntry, PartitionStart};
use featuregrid_protocol::derived::{BlockId, BlockPlace, DerivedCursor, FillIndex, LookupBlock, RecordLookups};
use featuregrid_protocol::erasure::{ErasureProgress, NodeErasureProgress, rewritten};
use featuregrid_protocol::history::{HistoryBookmark, HistoryCoverage};
use featuregrid_protocol::ids::{ControlIndex, PartitionId};
use featuregrid_protocol::import::ImportIndex;
use featuregrid_protocol::lease::{Lease, NodeName};
use featuregrid_protocol::log_ends::LogEnds;
use featuregrid_protocol::manifest::{Manifest, SnapshotPart};
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::position::PartitionPosition;
use featuregrid_protocol::range::RangeId;
use featuregrid_protocol::replay_marks::ReplayMarks;
use featuregrid_protocol::schema::{KnownSchema, SubjectSchema};
use featuregrid_protocol::snapshot::{RangeHead, SnapshotPage, read_part, unseal_pages};
use featuregrid_protocol::store_copy::{CopyRecord, RestoreHistory};
use featuregrid_protocol::table_log::{
    SegmentHead, SourcePosition, TableLedger, TableRecord, TableSegment, TopicLedger,
};
use featuregrid_protocol::time::Timestamp;
use featuregrid_protocol::topics::KnownTopic;
use featuregrid_protocol::varint::{ByteReader, put};
use featuregrid_protocol::{definition, key};
use libfuzzer_sys::fuzz_target;
use xxhash_rust::xxh3::xxh3_64;

/// Definitions with most operators, and with tables.
static PLANS: LazyLock<Vec<Arc<Plan>>> = LazyLock::new(|| {
    let texts = [
        include_str!("../../../node/lab/src/demo/iot.yaml"),
        include_str!("../../../node/lab/src/demo/reco.yaml"),
        include_str!("../../../docs/examples/tables.yaml"),
    ];
    let compiled = texts.iter().filter_map(|text| definition::compile(text, "fuzz", None, ControlIndex(0)).ok());
    compiled.map(Arc::new).collect()
});

fuzz_target!(|bytes: &[u8]| {
    let Some((which, bytes)) = bytes.split_first() else { return };
    match which % 11 {
        0 => drop(read_part(bytes)),
        1 => drop(read_part(&part_with_head(bytes))),
        2 => page(bytes),
        3 => drop(unseal_pages(&sealed(bytes), |_| true)),
        4 => payloads::decode(&payloads::AVRO, bytes),
        5 => payloads::decode(&payloads::PROTOBUF, bytes),
        6 => payloads::decode(&payloads::CSV, bytes),
        7 => schemas::compile(bytes),
        9 => lookups(bytes),
        10 => carried(bytes),
        _ => records(bytes),
    }
});

fn sealed(bytes: &[u8]) -> Vec<u8> {
    [bytes, &crc32c::crc32c(bytes).to_le_bytes()].concat()
}

/// A part without pages and with `raw` as its head.
fn part_with_head(raw: &[u8]) -> Vec<u8> {
    const VERSION: u32 = 1;
    let magic = *b"FGRP";
    let no_blocks = [0];
    let Ok(head) = zstd::bulk::compress(raw, 1) else { return Vec::new() };
    let lengths = [head.len() as u32, raw.len() as u32, crc32c::crc32c(&head), 1, crc32c::crc32c(&no_blocks), VERSION];
    let footer = lengths.iter().flat_map(|field| field.to_le_bytes());
    magic.into_iter().chain(head).chain(no_blocks).chain(footer).chain(magic).collect()
}

/// Installs the bytes as a page of a ladder that the first two bytes select. Accepted state must survive a snapshot
/// round trip.
fn page(bytes: &[u8]) {
    let [plan, ladder, bytes @ ..] = bytes else { return };
    let plan = &PLANS[usize::from(*plan) % PLANS.len()];
    let ladders = plan.views.iter().flat_map(|view| (0..view.ladders.len()).map(move |ladder| (view, ladder as u16)));
    let ladders: Vec<_> = ladders.collect();
    let (view, ladder) = ladders[usize::from(*ladder) % ladders.len()];
    let mut key_bytes = Vec::new();
    key::encode(["u1"], &mut key_bytes);
    let position = PartitionPosition { max: Timestamp(1_767_268_800_000_000), ..PartitionPosition::start(1 << 20) };
    let head = RangeHead {
        range: RangeId::WHOLE,
        index: plan.index,
        positions: BTreeMap::from([(PartitionId(0), position)]),
        since: None,
        rows: BTreeMap::new(),
        ids: Vec::new(),
    };
    let page = SnapshotPage { view: view.id, ladder, key: key_bytes, bytes: bytes.to_vec() };
    let Some(state) = installed(plan, RangeSnapshot { head, pages: vec![page] }) else { return };
    assert_eq!(installed(plan, state.clone()), Some(state), "state changed in a snapshot round trip");
}

fn installed(plan: &Arc<Plan>, snapshot: RangeSnapshot) -> Option<RangeSnapshot> {
    let mut shard = Shard::new(Arc::clone(plan));
    shard.install(&[snapshot], |_| Some(Arc::clone(plan))).ok()?;
    shard.snapshot(RangeId::WHOLE)
}

/// Decodes an update that lacks two large values, with `entries` as the values that a loader has carried into it.
fn carried(entries: &[u8]) {
    static PLAN: LazyLock<Option<Arc<Plan>>> = LazyLock::new(|| {
        let text = "project: p\nentities: { e: { join_keys: [k] } }\ntables: { t: { entity: e, kafka: { topic: t }, \
            format: json, fields: { k: k, a: { path: x.a, type: decimal(2) }, b: { path: y, type: { list: int } } } } }";
        definition::compile(text, "fuzz", None, ControlIndex(0)).ok().map(Arc::new)
    });
    // The fuzzer would hardly guess the hash that identifies a field.
    let field_id = xxh3_64(br#"payload ["x","a"] number 2"#).to_le_bytes();
    let payload = r#"{"k": "1", "x": "__debezium_unavailable_value", "y": ["__debezium_unavailable_value"]}"#;
    let mut record = TableRecord { payload: Some(payload.into()), ..TableRecord::default() };
    record.add_header(RecordHeaders::CARRIED, [&field_id, entries].concat());

    let plan = PLAN.clone().expect("the definitions are valid");
    RecordDecoder::new(plan, PartitionId(0), PartitionPosition::start(0)).record(&RawRecord::from(&record));
}

/// Decodes `plain` as the lookups of a record, as a block of a fill, and as the records of a derived segment.
fn lookups(plain: &[u8]) {
    const SEGMENT_HEAD_KIND: u16 = 24;
    drop(RecordLookups::decode(plain));
    let Ok(packed) = zstd::bulk::compress(plain, 1) else { return };
    drop(LookupBlock::decode(BlockId::of(&packed), &packed));
    let block = rewritten::seal([&packed, plain].concat(), 0);
    drop((LookupBlock::decode(BlockId(0), &block), BlockPlace::of_block(&block)));
    let mut head = SegmentHead::default();
    head.cursor.position = SourcePosition::Parent(DerivedCursor::default());
    let Ok(head) = encode_body(&(head, crc32c::crc32c(&packed)), "head") else { return };
    let head = with_header(SEGMENT_HEAD_KIND, 1, &head);
    let mut length = Vec::new();
    put(&mut length, head.len() as u128 + 1);
    drop(TableSegment::decode(&[length, head, packed].concat()));
}

/// Decodes `body` as each kind of small record, with a valid header.
fn records(body: &[u8]) {
    record::<Manifest>(body);
    record::<Lease>(body);
    record::<NodeName>(body);
    record::<CopyRecord>(body);
    record::<RestoreHistory>(body);
    record::<ReplayMarks>(body);
    record::<ControlEntry>(body);
    record::<ControlDecision>(body);
    record::<PartitionStart>(body);
    record::<KnownTopic>(body);
    record::<HistoryBookmark>(body);
    record::<HistoryCoverage>(body);
    record::<LogEnds>(body);
    record::<KnownSchema>(body);
    record::<SubjectSchema>(body);
    record::<ImportIndex>(body);
    record::<FillIndex>(body);
    record::<ErasureProgress>(body);
    record::<NodeErasureProgress>(body);
    record::<HourProfiles>(body);
    record::<ReferenceProfiles>(body);
    drop(TableSegment::decode(body));
    drop(TableRecord::take(&mut ByteReader(body)));
    drop(decode_body::<TableLedger>(body, "ledger"));
    drop(decode_body::<TopicLedger>(body, "topic ledger"));
    erasure_marks(body);
}

/// Reads `bytes` as a rewritten file, as the name of a part, and as the times in remains.
fn erasure_marks(bytes: &[u8]) {
    _ = BlockPlace::of_block(bytes);
    _ = SnapshotPart::erasure_in(&String::from_utf8_lossy(bytes));
    let mut remains = TableRecord::default();
    remains.add_header(RecordHeaders::ERASED, bytes);
    _ = RawRecord::from(&remains).erased_times();
}

fn record<T: StoredRecord>(body: &[u8]) {
    drop(decode::<T>(&with_header(T::KIND, T::VERSION, body)));
}

fn with_header(kind: u16, version: u16, body: &[u8]) -> Vec<u8> {
    let numbers = [(body.len() as u32).to_le_bytes(), crc32c::crc32c(body).to_le_bytes()].concat();
    let kind = [kind.to_le_bytes(), version.to_le_bytes()].concat();
    [&b"FGR1"[..], &kind, &numbers, body].concat()
}

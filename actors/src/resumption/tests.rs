//! Where a source continues in the same log, in mirrors and in other topics.

use proptest::collection::vec;
use proptest::prelude::*;

use super::*;

/// The position after the records before `next` of a log without transaction markers.
fn after(next: Offset) -> PartitionPosition {
    let Some(offset) = next.checked_sub(1) else { return PartitionPosition::start(0) };
    let mut position = PartitionPosition::from(LogCursor { next, max: Timestamp(offset as i64) });
    position.counters.records = next;
    position.last = Some(RecordFingerprint { offset, leader_epoch: 0, checksum: offset });
    position
}

fn read(snapshots: &[Offset], history: Offset) -> ReadPartition {
    let ranges = RangeId::split_evenly(4).into_iter();
    ReadPartition {
        snapshots: ranges.zip(snapshots.iter().map(|next| after(*next))).collect(),
        history: Some(after(history)),
        derived: Vec::new(),
        limit: snapshots.iter().copied().chain([history]).max().unwrap(),
        binding: PartitionBinding::default(),
    }
}

/// Searches a topic that begins at `earliest`. Each record is named by its offset in the old topic.
fn search(read: &ReadPartition, earliest: Offset, records: &[Offset]) -> FoundPartition {
    let mut found = FoundPartition { earliest, end: earliest + records.len() as u64, ..FoundPartition::default() };
    for (at, record) in (earliest..).zip(records) {
        if read.last_records().contains_key(record) {
            found.copies.entry(*record).or_default().push(at);
        }
        if Timestamp(*record as i64) > read.furthest().max {
            found.first_newer.get_or_insert(at);
        }
    }
    found
}

fn decide_for(read: &ReadPartition, records: impl IntoIterator<Item = Offset>) -> PartitionDecision {
    decide(read, &search(read, 500, &Vec::from_iter(records)), ResumeChoice::default()).unwrap()
}

const COMPLETE: ResumeChoice = ResumeChoice { at: None, is_complete: true };

#[test]
fn lagging_readers_catch_up_from_a_mirror() {
    let decision = decide_for(&read(&[95, 100], 60), 40..120);
    assert_eq!((decision.basis, decision.kafka_offset), (ResumeBasis::Mirror, 560));
    assert_eq!(decision.resumption.binding, PartitionBinding { from: 60, first: 60, shift: -460, foreign_before: 100 });
    assert_eq!(decision.resumption.continuation, Continuation::From(60..=100));
}

#[test]
fn reader_that_has_read_nothing_needs_the_whole_mirror() {
    assert_eq!(decide_for(&read(&[100], 0), 0..100).basis, ResumeBasis::Mirror);
    assert_eq!(decide_for(&read(&[100], 0), 1..100).basis, ResumeBasis::PartialMirror);
}

#[test]
fn transaction_marker_after_the_last_record_is_no_gap() {
    let mut read = read(&[100], 100);
    for position in read.snapshots.values_mut().chain(&mut read.history) {
        position.next += 1;
    }
    read.limit = 101;
    let decision = decide_for(&read, 0..120);
    assert_eq!((decision.basis, decision.kafka_offset), (ResumeBasis::Mirror, 600));
}

#[test]
fn mirror_that_repeats_records_between_two_positions_is_a_gap() {
    let decision = decide_for(&read(&[90, 100], 100), (0..95).chain(92..120));
    assert_eq!((decision.basis, decision.kafka_offset), (ResumeBasis::PartialMirror, 603));
}

#[test]
fn mirror_that_is_behind_continues_at_the_first_newer_event() {
    let read = read(&[100], 60);
    let records = Vec::from_iter((0..80).chain(110..120));
    let decision = decide_for(&read, records.clone());
    assert_eq!((decision.basis, decision.kafka_offset), (ResumeBasis::Unmatched, 580));
    assert_eq!(decision.resumption.binding.from, 100 + UNUSED_OFFSETS);

    let found = search(&read, 500, &records);
    assert_eq!(decide(&read, &found, COMPLETE), Err(ResumeRefusal::MirrorBehind));
    let earliest = ResumeChoice { at: Some(500), is_complete: false };
    assert_eq!(decide(&read, &found, earliest), Err(ResumeRefusal::BeforeCopy { copy: 559 }));
}

#[test]
fn derived_log_beyond_the_snapshots_is_not_overwritten() {
    let read = ReadPartition { derived: vec![LogCursor { next: 110, max: Timestamp(109) }], ..read(&[100], 100) };
    let decision = decide_for(&read, 0..120);
    assert_eq!((decision.basis, decision.kafka_offset), (ResumeBasis::Unmatched, 610));
}

#[test]
fn complete_topic_needs_all_readers_at_the_end() {
    let found = FoundPartition { earliest: 3, end: 10, ..FoundPartition::default() };
    let decision = decide(&read(&[100, 100], 100), &found, COMPLETE).unwrap();
    assert_eq!((decision.basis, decision.resumption.binding.kafka_offset(100)), (ResumeBasis::Successor, 3));
    assert_eq!(decide(&read(&[99, 100], 100), &found, COMPLETE), Err(ResumeRefusal::ReaderBehind { needed: 100 }));

    let beyond = ResumeChoice { at: Some(11), ..COMPLETE };
    assert!(matches!(decide(&read(&[100], 100), &found, beyond), Err(ResumeRefusal::OutOfBounds { .. })));
}

#[test]
fn retention_is_a_gap_only_for_the_snapshots() {
    let found = |earliest| FoundPartition { earliest, end: 200, is_same_log: true, ..FoundPartition::default() };
    let decisions = [90, 98, 150].map(|earliest| in_same_log(&read(&[95, 100], 10), &found(earliest)));
    let outcomes = decisions.map(|decision| (decision.basis, decision.kafka_offset));
    assert_eq!(outcomes, [(ResumeBasis::SameLog, 100), (ResumeBasis::Expired, 100), (ResumeBasis::Expired, 150)]);
}

#[test]
fn empty_partition_follows_the_evidence_of_the_others() {
    let bases = |records: &[Offset]| {
        let partition = |read: ReadPartition, records| {
            let found = search(&read, 0, records);
            (read, found, ResumeChoice::default())
        };
        let partitions = [(0, partition(read(&[3], 3), records)), (1, partition(read(&[0], 0), &[]))].into();
        Vec::from_iter(decide_source(&partitions).unwrap().into_values().map(|decision| decision.basis))
    };
    assert_eq!(bases(&[0, 1, 2]), [ResumeBasis::Mirror, ResumeBasis::Successor]);
    assert_eq!(bases(&[7]), [ResumeBasis::Unmatched; 2]);
}

proptest! {
    /// The mirror begins late, ends early, or both, and producers then write to it directly.
    #[test]
    fn no_record_counts_twice_and_none_is_lost_without_a_gap(
        snapshots in vec(0..30_u64, 1..4),
        history in 0..30_u64,
        (begin, end) in (0..35_u64, 0..40_u64),
        earliest in 0..100_u64,
    ) {
        let read = read(&snapshots, history);
        let records = Vec::from_iter((begin..end).chain(100..105));
        let decision = decide(&read, &search(&read, earliest, &records), ResumeChoice::default()).unwrap();
        let PartitionResumption { binding, continuation } = &decision.resumption;

        for position in read.positions() {
            let next = match continuation {
                Continuation::Skip { position, .. } => position.next,
                Continuation::From(_) => position.next,
            };
            prop_assert!(next >= binding.from && next >= position.next);
            let rest = &records[(binding.kafka_offset(next) - earliest) as usize..];
            prop_assert!(rest.iter().all(|record| *record >= position.next));
            if !decision.basis.has_gap() {
                prop_assert_eq!(rest, Vec::from_iter((position.next..end).chain(100..105)));
            }
        }
    }
}

#[test]
fn mirror_that_is_behind_is_no_successor() {
    let position = read(&[100], 100);
    let partition = |records: std::ops::Range<Offset>| {
        (position.clone(), search(&position, 500, &Vec::from_iter(records)), COMPLETE)
    };
    let with_second = |records| decide_source(&[(0, partition(0..100)), (1, partition(records))].into());
    assert_eq!(with_second(0..99), Err((1, ResumeRefusal::OlderEvents)));
    assert_eq!(decide_source(&[(0, partition(0..99))].into()), Err((0, ResumeRefusal::OlderEvents)));
    assert_eq!(with_second(100..120).unwrap()[&1].basis, ResumeBasis::Successor);
}

#[test]
fn partition_is_quiet_until_it_reads_the_topic_to_which_it_has_moved() {
    let moved = |next, shift| {
        let binding = PartitionBinding { from: 10, first: 11, shift, foreign_before: 11 };
        ReadPartition { binding, ..read(&[next], next) }
    };
    assert!(moved(10, 11).is_quiet_since_move() && moved(11, 11).is_quiet_since_move());
    assert!(!moved(12, 11).is_quiet_since_move(), "it has read a record");
    assert!(!moved(10, 5).is_quiet_since_move(), "it has skipped the first records of the topic");
    assert!(!read(&[0], 0).is_quiet_since_move(), "it has not moved");
}

//! Shards and synthetic frames for benchmarks of the stages after decoding.

use std::ops::Range;
use std::sync::Arc;

use featuregrid_actors::entity::PageFacts;
use featuregrid_actors::shard::Shard;
use featuregrid_protocol::frame::{DecodedChunk, Frame};
use featuregrid_protocol::ids::PartitionId;
use featuregrid_protocol::key::{self, KeyHash};
use featuregrid_protocol::limits::FRAME_ROWS_MAX;
use featuregrid_protocol::plan::Plan;
use featuregrid_protocol::position::{PartitionCounters, PartitionPosition, PartitionPositions};
use featuregrid_protocol::range::{RangeId, RangeSet};
use featuregrid_protocol::row::{EventId, RowBatch, RowHead, RowPlace};
use featuregrid_protocol::time::{Span, Timestamp};
use featuregrid_simulations::random::RandomStream;

/// The partition of all generated rows.
pub(super) const PARTITION: PartitionId = PartitionId(0);

/// An empty shard; `ranges` must be a power of two.
pub(super) fn shard(plan: &Arc<Plan>, ranges: u32) -> (Shard, RangeSet) {
    let ranges: RangeSet = RangeId::split_evenly(ranges).into_iter().collect();
    let mut shard = Shard::new(Arc::clone(plan));
    for range in ranges.iter() {
        shard.add_range(range, PartitionPositions::from([(PARTITION, PartitionPosition::start(0))]));
    }
    (shard, ranges)
}

#[derive(Clone, Copy)]
pub(super) struct GeneratedRow {
    pub(super) user: u64,
    pub(super) ts: Timestamp,
}

impl GeneratedRow {
    /// Event number `event` of a stream with `rate` events per second of event time, in order.
    pub(super) fn at_rate(user: u64, event: u64, rate: i64) -> Self {
        Self { user, ts: START + Span((event as i64 + 1) * 1_000_000 / rate) }
    }

    /// Event number `event` of `events`, which are spread evenly over `span` and are out of order as in W1.
    pub(super) fn spread(user: u64, event: u64, events: u64, span: Span, random: &mut RandomStream) -> Self {
        let passed = (i128::from(event) * i128::from(span.0) / i128::from(events)) as i64;
        Self { user, ts: START + Span(passed) - Span(random.between(0, DISORDER.0)) }
    }
}

/// Generates rows for the plan's first view, with all measures present and, if the source has event ids, a distinct id
/// each.
pub(super) struct FrameGenerator {
    has_ids: bool,
    /// A bit mask with one set bit for each measure of the view.
    present: u64,
    numbers: Vec<i64>,
    index: featuregrid_protocol::ids::ControlIndex,
    /// The offset of the next event.
    next: u64,
    /// The newest event time so far.
    max: Timestamp,
    key: Vec<u8>,
    random: RandomStream,
}

impl FrameGenerator {
    pub(super) fn new(plan: &Plan) -> Self {
        let measures = plan.views.first().map_or(&[][..], |view| view.measures.as_slice());
        let present = if measures.len() < 64 { (1 << measures.len()) - 1 } else { u64::MAX };
        let numbers = measures.iter().filter_map(|measure| measure.value.as_ref()).map(|_| 0).collect();
        let has_ids = plan.sources.first().is_some_and(|source| source.event_id.is_some());
        let random = RandomStream::new(1);
        Self { has_ids, present, numbers, index: plan.index, next: 0, max: Timestamp::MIN, key: Vec::new(), random }
    }

    /// Full frames of the next `count` events, with random amounts. `row_of` gets the number of each event.
    pub(super) fn frames(
        &mut self,
        count: u64,
        mut row_of: impl FnMut(u64, &mut RandomStream) -> GeneratedRow,
    ) -> impl Iterator<Item = Frame> {
        let end = self.next + count;
        let starts = (self.next..end).step_by(FRAME_ROWS_MAX);
        starts.map(move |from| self.frame(from..end.min(from + FRAME_ROWS_MAX as u64), &mut row_of))
    }

    fn frame(&mut self, events: Range<u64>, mut row_of: impl FnMut(u64, &mut RandomStream) -> GeneratedRow) -> Frame {
        let from = self.next;
        let max_before = self.max;
        let mut rows = RowBatch::default();
        for event in events {
            let GeneratedRow { user, ts } = row_of(event, &mut self.random);
            encode(user, &mut self.key);
            self.numbers.fill(self.random.between(1, 100_000));
            let head = RowHead {
                hash: KeyHash::of(&self.key),
                ts,
                place: RowPlace::of(self.next),
                present: self.present,
                bad: 0,
                view: 0,
                key_len: 0,
                number_len: 0,
            };
            rows.push(head, &self.key, &self.numbers);
            if self.has_ids {
                rows.set_event_id(EventId::of(&format!("evt-{}", self.next), self.max));
            }
            self.next += 1;
            self.max = self.max.max(ts);
        }

        DecodedChunk {
            index: self.index,
            from,
            to: self.next,
            max_before,
            max_after: self.max,
            last_before: None,
            last_after: None,
            deltas: PartitionCounters::default(),
            rows,
        }
        .into_local_frame(PARTITION)
    }
}

/// Replaces the contents of `bytes` with the user's encoded key.
pub(super) fn encode(user: u64, bytes: &mut Vec<u8>) {
    bytes.clear();
    key::encode([format!("u{user}").as_str()], bytes);
}

/// Inspects the user's pages of the first view.
pub(super) fn pages(shard: &mut Shard, user: u64) -> impl Iterator<Item = PageFacts> + use<> {
    let mut key = Vec::new();
    encode(user, &mut key);
    shard.reader().inspect(0, &key).into_iter().flat_map(|facts| facts.ladders).flatten()
}

/// The time of the first event.
pub(super) const START: Timestamp = Timestamp(1_767_225_600_000_000);
/// How far events are out of order, as in W1.
pub(super) const DISORDER: Span = Span::seconds(2);

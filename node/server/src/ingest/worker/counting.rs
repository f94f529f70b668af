//! Adds what a reader thread has decoded to the metrics, once for each record.

use featuregrid_protocol::ids::{Offset, PartitionId};

use super::{IngestContext, PartitionState};

impl PartitionState {
    /// Starts counting at the decoder's offset. Workers without a dead-letter writer only replay records, and count
    /// nothing.
    pub(super) fn start_counting(&mut self, context: &IngestContext, partition: PartitionId) {
        if let Some(decoder) = self.feed.decoder() {
            // Replayed records take CPU time too.
            *decoder.view_sampler() = context.metrics.view_sampler();
        }
        let decoder = self.feed.decoder().filter(|_| context.dead_letters.is_some());
        self.meter = decoder
            .and_then(|decoder| context.metrics.partition(partition, decoder.next(), &decoder.position().counters));
        self.counted = self.meter.as_ref().map_or(Offset::MAX, |meter| meter.next());
    }

    /// A position has a fingerprint of its `last` record, to verify on a start that the topic is still the same. Counts
    /// a start in Kafka from a position of a format level below 3, which lacks the fingerprint.
    pub(super) fn count_unverified(&self, context: &IngestContext, partition: PartitionId) {
        let is_kafka = !context.log.is_embedded() && !context.plans.latest().sources.has_segments(partition.source());
        if is_kafka
            && self
                .feed
                .read_position()
                .is_some_and(|position| position.last.is_none() && position.counters.records > 0)
        {
            context.metrics.unverified_starts.inc();
        }
    }

    /// Adds the rounded and the absent input values to the metrics. Must precede [`Self::count`], after which the
    /// records are no longer new.
    pub(super) fn count_fields(&mut self, context: &IngestContext) {
        let Some(decoder) = self.feed.decoder() else { return };
        let tally = decoder.take_rounding();
        let is_new = decoder.next() > self.counted;
        if !tally.is_empty() && is_new {
            context.metrics.input_problems.add_rounding(decoder.record_decoder(), &tally);
        }

        let reports = decoder.take_absence();
        if !reports.is_empty() {
            context.metrics.input_problems.add_absence(decoder.record_decoder(), &reports, is_new);
        }
    }

    /// Adds what was read since the last call to the metrics.
    pub(super) fn count(&mut self) {
        let (Some(meter), Some(decoder)) = (&self.meter, self.feed.decoder()) else { return };
        if decoder.next() > self.counted {
            self.counted = meter.read_to(decoder.next(), &decoder.position().counters, &mut self.tally);
        }
    }
}

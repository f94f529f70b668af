//! A client session with monotonic reads. Each request carries the session's token, the highest offsets of its earlier
//! replies, so a node may not answer from older state.

use featuregrid_base::convert::encode;
use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::time::{Span, Timestamp};
use featuregrid_protocol::wire::v1::{GetFeaturesRequest, GetFeaturesResponse};
use featuregrid_simulations::random::RandomStream;

use super::workload::SimulatedWorkload;

/// Default number of entities per read.
pub const ENTITIES: usize = 8;
/// Evaluation times relative to the newest event seen, at which windows are full, half empty, or all empty except the
/// 24 h window.
const AHEAD: [Span; 3] = [Span::TICK, Span::seconds(1800), Span::seconds(4 * 3600)];

#[derive(Clone, Debug)]
pub(super) struct ReadSession {
    workload: SimulatedWorkload,
    entities: usize,
    random: RandomStream,
    token: OffsetVector,
    newest: Option<Timestamp>,
}

impl ReadSession {
    pub(super) fn new(workload: SimulatedWorkload, entities: usize, random: RandomStream) -> Self {
        Self { workload, entities, random, token: OffsetVector::default(), newest: None }
    }

    /// A request for random entities, evaluated after the newest event seen or at the current time.
    pub(super) fn next_request(&mut self) -> GetFeaturesRequest {
        let keys = u64::from(self.workload.keys());
        let request = self.workload.request((0..self.entities).map(|_| 1 + self.random.below(keys) as u32));

        // Sometimes use the node's clock: event time may have advanced by days while no node responded.
        let ahead = AHEAD.get(self.random.below(AHEAD.len() as u64 + 1) as usize);
        GetFeaturesRequest {
            as_of_micros: ahead.zip(self.newest).map(|(ahead, newest)| (newest + *ahead).0),
            at_least: Some(encode::token(&self.token)),
            ..request
        }
    }

    /// Advances the session's token and newest event time from a reply.
    pub(super) fn observe(&mut self, reply: &GetFeaturesResponse) {
        for token in &reply.tokens {
            self.token.raise(&encode::offsets(Some(token.clone())));
        }

        let newest = reply.views.iter().flat_map(|view| &view.newest_events_micros).max();
        // Entities without events report `Timestamp::MIN`.
        let newest = newest.map(|micros| Timestamp(*micros)).filter(|newest| *newest > Timestamp::MIN);
        self.newest = self.newest.max(newest);
    }
}

#[cfg(test)]
mod tests {
    use featuregrid_protocol::ids::PartitionId;
    use featuregrid_protocol::wire::v1::ViewColumn;

    use super::*;
    use crate::reference::replies::RecordedRead;

    fn is_monotonic(session: &mut ReadSession, reply: GetFeaturesResponse) -> bool {
        let request = session.next_request();
        session.observe(&reply);
        RecordedRead { request, reply }.has_required_offsets()
    }

    fn reply(tokens: &[[u64; 2]], newest: i64) -> GetFeaturesResponse {
        let token = |offsets: &[u64; 2]| OffsetVector((0..).map(PartitionId).zip(offsets.iter().copied()).collect());
        let view = ViewColumn { newest_events_micros: vec![i64::MIN, newest], ..ViewColumn::default() };
        let tokens = tokens.iter().map(|offsets| encode::token(&token(offsets))).collect();
        GetFeaturesResponse { tokens, views: vec![view], ..GetFeaturesResponse::default() }
    }

    #[test]
    fn token_regression_is_detected() {
        let mut session = ReadSession::new(SimulatedWorkload::Payments, ENTITIES, RandomStream::new(3));
        assert_eq!(session.next_request().as_of_micros, None);
        // Two ranges of one reply may be at different offsets.
        assert!(is_monotonic(&mut session, reply(&[[3, 9], [5, 7]], 1_000_000)));
        let asked: Vec<GetFeaturesRequest> = (0..40).map(|_| session.next_request()).collect();
        let seen = encode::token(&OffsetVector([(PartitionId(0), 5), (PartitionId(1), 9)].into()));
        assert!(asked.iter().all(|asked| asked.at_least.as_ref() == Some(&seen) && asked.entities.len() == ENTITIES));
        assert!(asked.iter().any(|asked| asked.as_of_micros == Some(1_000_001)));
        assert!(is_monotonic(&mut session, reply(&[[5, 9]], 7)));
        assert!(!is_monotonic(&mut session, reply(&[[6, 9], [6, 8]], i64::MIN)));
    }
}

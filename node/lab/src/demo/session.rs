//! A client session with monotonic reads: generates requests that carry its latest token, and detects replies from
//! older state.

use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::time::{Span, Timestamp};
use featuregrid_protocol::wire::v1::{EntityKey, GetFeaturesRequest, GetFeaturesResponse};
use featuregrid_server::convert::encode;
use featuregrid_simulations::random::RandomStream;

use super::workload::SimulatedWorkload;

/// Default number of entities per read.
pub const ENTITIES: usize = 8;
/// Evaluation times relative to the newest event seen, at which windows are full, half empty, or all empty except the
/// 24 h window.
const AHEAD: [Span; 3] = [Span::TICK, Span::seconds(1800), Span::seconds(4 * 3600)];

#[derive(Clone, Debug)]
pub struct ReadSession {
    workload: SimulatedWorkload,
    entities: usize,
    random: RandomStream,
    token: OffsetVector,
    newest: Option<Timestamp>,
}

impl ReadSession {
    #[must_use]
    pub fn new(workload: SimulatedWorkload, random: RandomStream) -> Self {
        Self { workload, entities: ENTITIES, random, token: OffsetVector::default(), newest: None }
    }

    /// Sets the number of entities per read.
    #[must_use]
    pub fn with_entities(self, entities: usize) -> Self {
        Self { entities, ..self }
    }

    /// A request for random entities, evaluated after the newest event seen or at the current time.
    pub fn next_request(&mut self) -> GetFeaturesRequest {
        let shown = self.workload.display();
        let keys = u64::from(self.workload.keys());
        let entities = (0..self.entities).map(|_| {
            let number = 1 + self.random.below(keys);
            EntityKey { parts: vec![format!("{}{number}", shown.key_prefix)], as_of_micros: None }
        });
        let entities = entities.collect();
        // Sometimes use the node's clock: event time may have advanced by days while no node responded.
        let ahead = AHEAD.get(self.random.below(AHEAD.len() as u64 + 1) as usize);
        GetFeaturesRequest {
            entities,
            views: vec![shown.view.to_owned()],
            as_of_micros: ahead.zip(self.newest).map(|(ahead, newest)| (newest + *ahead).0),
            at_least: Some(encode::token(&self.token)),
            ..GetFeaturesRequest::default()
        }
    }

    /// Records a reply and returns whether it is at least as new as all earlier ones.
    pub fn observe(&mut self, reply: &GetFeaturesResponse) -> bool {
        let before = self.token.clone();
        let mut is_monotonic = true;
        for token in &reply.tokens {
            let token = encode::offsets(Some(token.clone()));
            is_monotonic &= token.covers(&before);
            self.token.raise(&token);
        }
        let newest = reply.views.iter().flat_map(|view| &view.newest_events_micros).max();
        // Entities without events report `Timestamp::MIN`.
        let newest = newest.map(|micros| Timestamp(*micros)).filter(|newest| *newest > Timestamp::MIN);
        self.newest = self.newest.max(newest);
        is_monotonic
    }
}

#[cfg(test)]
mod tests {
    use featuregrid_protocol::ids::PartitionId;
    use featuregrid_protocol::wire::v1::ViewColumn;

    use super::*;

    fn reply(tokens: &[[u64; 2]], newest: i64) -> GetFeaturesResponse {
        let token = |offsets: &[u64; 2]| OffsetVector((0..).map(PartitionId).zip(offsets.iter().copied()).collect());
        let view = ViewColumn { newest_events_micros: vec![i64::MIN, newest], ..ViewColumn::default() };
        let tokens = tokens.iter().map(|offsets| encode::token(&token(offsets))).collect();
        GetFeaturesResponse { tokens, views: vec![view], ..GetFeaturesResponse::default() }
    }

    #[test]
    fn token_regression_is_detected() {
        let mut session = ReadSession::new(SimulatedWorkload::Payments, RandomStream::new(3));
        assert_eq!(session.next_request().as_of_micros, None);
        // Two ranges of one reply may be at different offsets.
        assert!(session.observe(&reply(&[[3, 9], [5, 7]], 1_000_000)));
        let asked: Vec<GetFeaturesRequest> = (0..40).map(|_| session.next_request()).collect();
        let seen = encode::token(&OffsetVector([(PartitionId(0), 5), (PartitionId(1), 9)].into()));
        assert!(asked.iter().all(|asked| asked.at_least.as_ref() == Some(&seen) && asked.entities.len() == ENTITIES));
        assert!(asked.iter().any(|asked| asked.as_of_micros == Some(1_000_001)));
        assert!(session.observe(&reply(&[[5, 9]], 7)));
        assert!(!session.observe(&reply(&[[6, 9], [6, 8]], i64::MIN)));
    }
}

//! One client that reads again and again and hands its last token back each time: what it asks, and whether a reply takes back
//! what it has seen. Knows no connection.

use featuregrid_protocol::position::OffsetVector;
use featuregrid_protocol::time::{Span, Timestamp};
use featuregrid_protocol::wire::v1::{EntityKey, GetFeaturesRequest, GetFeaturesResponse};
use featuregrid_server::convert::encode;
use featuregrid_simulations::random::Random;

use super::workload::Workload;

/// Entities of one read, if nothing else is said.
pub const ENTITIES: usize = 8;
/// How far after the newest event it has seen a session reads: windows are full there, half empty, or empty but for the day's.
const AHEAD: [Span; 3] = [Span::TICK, Span::seconds(1800), Span::seconds(4 * 3600)];

/// See the module.
#[derive(Clone, Debug)]
pub struct Session {
    workload: Workload,
    entities: usize,
    random: Random,
    token: OffsetVector,
    newest: Option<Timestamp>,
}

impl Session {
    /// Has seen nothing.
    #[must_use]
    pub fn new(workload: Workload, random: Random) -> Self {
        Self { workload, entities: ENTITIES, random, token: OffsetVector::default(), newest: None }
    }

    /// Asks for so many entities at once.
    #[must_use]
    pub fn of(self, entities: usize) -> Self {
        Self { entities, ..self }
    }

    /// The next question: some entities, at an instant about the newest event or now.
    pub fn ask(&mut self) -> GetFeaturesRequest {
        let shown = self.workload.shown();
        let keys = u64::from(self.workload.keys());
        let entities = (0..self.entities).map(|_| {
            let number = 1 + self.random.below(keys);
            EntityKey { parts: vec![format!("{}{number}", shown.letter)], as_of_micros: None }
        });
        let entities = entities.collect();
        // Now and then by the clock: the log may have gone on by days while no node answered.
        let ahead = AHEAD.get(self.random.below(AHEAD.len() as u64 + 1) as usize);
        GetFeaturesRequest {
            entities,
            views: vec![shown.view.to_owned()],
            as_of_micros: ahead.zip(self.newest).map(|(ahead, newest)| (newest + *ahead).0),
            at_least: Some(encode::token(&self.token)),
            ..GetFeaturesRequest::default()
        }
    }

    /// Takes a reply; whether it is at least as new as what was seen before.
    pub fn hear(&mut self, reply: &GetFeaturesResponse) -> bool {
        let before = self.token.clone();
        let mut goes_on = true;
        for token in &reply.tokens {
            let token = encode::offsets(Some(token.clone()));
            goes_on &= token.covers(&before);
            self.token.raise(&token);
        }
        let newest = reply.views.iter().flat_map(|view| &view.newest_events_micros).max();
        // Who has no event says the least instant there is.
        let newest = newest.map(|micros| Timestamp(*micros)).filter(|newest| *newest > Timestamp::MIN);
        self.newest = self.newest.max(newest);
        goes_on
    }
}

#[cfg(test)]
mod tests {
    //! A token that falls is noticed, and the next question names the newest.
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
    fn a_reply_that_takes_something_back_is_noticed() {
        let mut session = Session::new(Workload::Payments, Random::new(3));
        assert_eq!(session.ask().as_of_micros, None);
        // Two ranges of one reply may stand apart.
        assert!(session.hear(&reply(&[[3, 9], [5, 7]], 1_000_000)));
        let asked: Vec<GetFeaturesRequest> = (0..40).map(|_| session.ask()).collect();
        let seen = encode::token(&OffsetVector([(PartitionId(0), 5), (PartitionId(1), 9)].into()));
        assert!(asked.iter().all(|asked| asked.at_least.as_ref() == Some(&seen) && asked.entities.len() == ENTITIES));
        assert!(asked.iter().any(|asked| asked.as_of_micros == Some(1_000_001)));
        assert!(session.hear(&reply(&[[5, 9]], 7)));
        assert!(!session.hear(&reply(&[[6, 9], [6, 8]], i64::MIN)));
    }
}

//! What triggers, conditions and slow destinations mean, on one node.

use std::sync::Arc;

use featuregrid_actors::ports::{MonotonicTime, ObjectKey, StoreRequest};
use featuregrid_actors::sinks::encode::json;
use featuregrid_actors::sinks::{DeliveryOutcome, SinkCommand, SinkCounts, SinkError, SinkReply};
use featuregrid_protocol::ids::{ControlIndex, NodeId};
use featuregrid_protocol::sinks::{DeadLetterContent, SinkDeadLetter, SinkDeadLetters, SinkFailure, SinkRecord};
use featuregrid_protocol::time::Timestamp;
use featuregrid_protocol::{codec, definition};
use serde_json::{Value as Json, json};

use super::DEFINITIONS;
use super::rig::SinkRig;
use crate::environment::store::SimStore;
use crate::random::RandomStream;

struct Run {
    rig: SinkRig,
    store: SimStore,
    millis: i64,
    destination: fn(&SinkRecord) -> DeliveryOutcome,
    /// How many of the next transactions with several records fail, as when their producer is fenced.
    fenced: usize,
    /// The size of each request to the model, which refuses offset 2 and otherwise returns the offset.
    questions: Vec<usize>,
    sent: Vec<Json>,
    dead: Vec<SinkDeadLetter>,
}

impl Run {
    fn new(sink: &str) -> Self {
        Self::of(&format!("sinks:\n  out: {{ {sink}, kafka: {{ topic: out }} }}"))
    }

    fn of(rest: &str) -> Self {
        let plan = definition::compile(&[DEFINITIONS, rest].concat(), "test", None, ControlIndex(0)).unwrap();
        let rig = SinkRig::new(&Arc::new(plan), NodeId(0), 2, 16 << 10);
        let store = SimStore::new(RandomStream::new(0));
        Self {
            rig,
            store,
            millis: 0,
            destination: |_| Ok(()),
            fenced: 0,
            questions: Vec::new(),
            sent: Vec::new(),
            dead: Vec::new(),
        }
    }

    fn event(&mut self, second: i64, user: &str, mut fields: Json) {
        fields["ts"] = json!(Timestamp(second * 1_000_000).to_string());
        fields["user"] = json!({ "id": user });
        self.rig.append(fields.to_string().as_bytes());
    }

    fn amounts(mut self, amounts: &[i64]) -> Self {
        amounts.iter().zip(1..).for_each(|(amount, second)| self.event(second, "u1", json!({ "amount": amount })));
        self.until(10);
        self
    }

    fn until(&mut self, second: i64) {
        while self.millis < second * 1000 {
            self.millis += 20;
            let now = MonotonicTime(self.millis * 1000);
            for command in self.rig.tick(now, Timestamp(now.0)) {
                let reply = self.perform(command);
                self.rig.engine.reply(now, reply);
            }
            assert!(self.counts().is_balanced());
        }
    }

    fn perform(&mut self, command: SinkCommand) -> SinkReply {
        match command {
            SinkCommand::Store(request) => {
                if let StoreRequest::Put { key: ObjectKey::SinkDeadLetters(..), body, .. } = &request {
                    self.dead.extend(codec::decode::<SinkDeadLetters>(body).unwrap().0);
                }
                SinkReply::Store(self.store.perform(0, &request))
            }
            SinkCommand::Open { ticket, .. } => SinkReply::Opened(ticket, Ok(Vec::new())),
            SinkCommand::Send(ticket, batch) if self.fenced > 0 && batch.records.len() > 1 => {
                self.fenced -= 1;
                SinkReply::Sent(ticket, Err("fenced".to_owned()))
            }
            SinkCommand::Send(ticket, batch) => {
                let accepted = batch.records.iter().filter(|record| (self.destination)(record).is_ok());
                self.sent.extend(
                    accepted.map(|it| json::to_string(batch.sink.columns(), &it.values).parse::<Json>().unwrap()),
                );
                SinkReply::Sent(ticket, Ok(batch.records.iter().map(|record| (self.destination)(record)).collect()))
            }
            SinkCommand::Predict(ticket, batch) => {
                self.questions.push(batch.records.len());
                let offsets = batch.records.iter().map(|record| record.event.unwrap().offset);
                SinkReply::Predicted(
                    ticket,
                    offsets.map(|at| if at == 2 { Err(SinkError::refused("no")) } else { Ok(at as f64) }).collect(),
                )
            }
            other => panic!("{other:?}"),
        }
    }

    fn column(&self, name: &str) -> Json {
        self.sent.iter().map(|record| record[name].clone()).collect()
    }

    fn counts(&mut self) -> SinkCounts {
        self.rig.engine.statuses(&self.rig.feed)[0].counts
    }
}

fn down(_: &SinkRecord) -> DeliveryOutcome {
    Err(SinkError::Unavailable("down".to_owned()))
}

#[test]
fn a_record_has_its_event_and_no_later_one() {
    let mut run = Run::new("trigger: event, fields: [type, amount], features: [spend]");
    run.event(1, "u1", json!({ "type": 7, "amount": -0.05 }));
    run.event(2, "u1", json!({ "type": "x".repeat(4097), "amount": 3 }));
    run.until(5);
    let time = "1970-01-01T00:00:01Z";
    assert_eq!(
        run.sent,
        [
            json!({ "user_id": "u1", "type": "7", "amount": "-0.05", "events": 1, "total": "-0.05", "event_timestamp": time })
        ]
    );
    assert_eq!(run.dead[0].reason, SinkFailure::TooLarge);
}

#[test]
fn conditions_see_the_event_and_the_values_before_and_after_it() {
    for (trigger, totals) in [
        ("change", json!(["5.00", "25.00", "26.00", "6.00", "36.00"])),
        ("event, becomes: total > 20", json!(["25.00", "36.00"])),
        ("event, where: event.amount > 0 && events > 3", json!(["26.00", "36.00"])),
        ("event, where: total < previous.total", json!(["6.00"])),
    ] {
        let run = Run::new(&format!("trigger: {trigger}, features: [spend:total]")).amounts(&[5, 0, 20, 1, -20, 30]);
        assert_eq!(run.column("total"), totals, "{trigger}");
    }
}

#[test]
fn request_values_come_from_the_event() {
    let view = "    request: { amount: decimal(2) }\n    derived: { share: request.amount / total }\n";
    let run =
        Run::of(&format!("{view}sinks: {{ out: {{ trigger: event, features: [spend], kafka: {{ topic: out }} }} }}"));
    assert_eq!(run.amounts(&[3, 1]).column("share"), json!([1.0, 0.25]));
}

#[test]
fn an_interval_is_corrected_and_an_idle_entity_is_sent_one_last_time() {
    let mut run = Run::new("every: 5s, wait: 1s, features: [spend:events]");
    run.event(1, "u1", json!({}));
    run.until(8);
    run.event(2, "u1", json!({}));
    run.until(60);
    assert_eq!(run.column("events"), json!([1, 2, 2, 0]));
    assert_eq!(run.column("event_timestamp"), json!([5, 5, 10, 15].map(|at| format!("1970-01-01T00:00:{at:02}Z"))));
}

#[test]
fn scans_in_slices_send_each_entity_one_time() {
    let mut run = Run::new("every: 5m, wait: 1s, features: [spend:events]");
    run.until(296);
    (0..1500).for_each(|user| run.event(295, &format!("u{user}"), json!({})));
    run.until(305);
    run.rig.engine.resend("out");
    run.until(1000);
    let distinct: std::collections::BTreeSet<_> = run.sent.iter().map(Json::to_string).collect();
    assert_eq!((run.sent.len(), run.sent.iter().filter(|record| record["events"] == 1).count()), (4500, 3000));
    assert_eq!(distinct.len(), 3000, "the resend has the time of the closed interval");
}

#[test]
fn a_resend_lasts_until_its_records_are_delivered() {
    let mut run = Run::new("trigger: event, features: [spend]");
    run.destination = down;
    run = run.amounts(&[1]);
    run.rig.engine.resend("out");
    run.until(15);
    assert_eq!(run.rig.engine.statuses(&run.rig.feed)[0].resending_ranges, 2);
    run.destination = |_| Ok(());
    run.until(30);
    assert_eq!((run.rig.engine.statuses(&run.rig.feed)[0].resending_ranges, run.sent.len()), (0, 2));
}

#[test]
fn a_stored_resend_begins_one_time_and_ends_with_its_delivery() {
    use featuregrid_protocol::range::RangeId;
    let mut run = Run::new("trigger: event, features: [spend]");
    run.destination = down;
    run = run.amounts(&[1]);
    let all = RangeId::split_evenly(2).into_iter().collect();
    for second in 12..15 {
        assert!(run.rig.engine.follow_resend("out", 1, &all).is_empty());
        run.until(second);
    }
    run.destination = |_| Ok(());
    run.until(30);
    assert_eq!((run.rig.engine.follow_resend("out", 1, &all), run.sent.len()), (all.clone(), 2));
    assert!(run.rig.engine.follow_resend("out", 2, &all).is_empty());
    run.until(40);
    assert_eq!((run.rig.engine.follow_resend("out", 2, &all), run.sent.len()), (all, 3));
}

#[test]
fn a_failed_transaction_in_a_backlog_skips_nothing() {
    let mut run =
        Run::of("sinks: { out: { trigger: event, features: [spend], kafka: { topic: out, delivery: exactly_once } } }");
    run.until(600);
    run.fenced = 3;
    (0..60).for_each(|number| run.event(10 * number, "u1", json!({})));
    run.until(630);
    assert_eq!((run.fenced, run.sent.len(), run.counts().skipped), (0, 60, 0));
}

#[test]
fn a_derived_sink_shares_the_prediction_and_a_refused_record_fails_alone() {
    let sinks = "sinks:
      scores: { trigger: event, features: [spend], model: { connection: model }, kafka: { topic: out } }
      alerts: { from: scores, where: prediction > 2, http: { connection: pager } }";
    let run = Run::of(sinks).amounts(&[1, 1, 1, 1]);
    assert_eq!((run.column("prediction"), run.dead.len()), (json!([0.0, 1.0, 3.0, 3.0]), 2));
    assert_eq!(run.questions, [4, 2, 2, 1, 1]);
    let run = Run::new("trigger: event, features: [spend], model: { connection: model, on_error: emit }");
    assert_eq!(run.amounts(&[1, 1, 1]).column("prediction"), json!([0.0, 1.0, null]));
}

#[test]
fn after_a_failure_the_newest_record_of_a_key_arrives_last() {
    let mut run = Run::new("trigger: event, features: [spend]");
    run.destination = |record| if record.event.unwrap().offset == 0 { down(record) } else { Ok(()) };
    run = run.amounts(&[1, 1]);
    run.sent.clear();
    run.destination = |_| Ok(());
    run.until(15);
    assert_eq!(run.column("events"), json!([1, 2]));
}

#[test]
fn requests_keep_to_the_rate_limit() {
    let mut run =
        Run::of("sinks: { out: { trigger: event, features: [spend], http: { connection: pager, limit: 10/s } } }");
    (0..200).for_each(|_| run.event(0, "u1", json!({})));
    run.until(10);
    assert!((90..=100).contains(&run.sent.len()), "{}", run.sent.len());
}

#[test]
fn a_dead_destination_skips_old_events_or_pauses_ingest() {
    for pauses in [false, true] {
        let mut run =
            Run::new(&format!("trigger: event, features: [spend], behind: {}", if pauses { "pause" } else { "skip" }));
        run.destination = down;
        for second in 1..=200 {
            run.event(second - 1, "u1", json!({}));
            run.until(second);
            assert!(pauses || run.rig.held.is_empty(), "ingest waits in second {second}");
        }
        assert!(run.counts().waiting < 40 && run.rig.held.is_empty() != pauses);
        run.destination = |_| Ok(());
        run.until(210);
        let skipped = run
            .dead
            .iter()
            .map(|it| if let DeadLetterContent::Events(_, at) = &it.content { at.end - at.start } else { 0 });
        let skipped: u64 = skipped.sum();
        assert_eq!((run.sent.len() as u64 + skipped, skipped == 0), (200, pauses));
    }
}

//! Compares sources with `explode` with the reference implementation, on nested lists of every shape.

use featuregrid_protocol::time::{Span, Timestamp};
use featuregrid_simulations::random::RandomStream;

use crate::drawn_logs;

const DEFINITIONS: &str = "
project: fleet
entities:
  device: { join_keys: [device] }
  site: { join_keys: [site] }
sources:
  batches:
    kafka: { topic: batches }
    format: json
    reading: READING
    explode: devices.samples
    fields:
      site: site
      device: devices.name
      value: { path: devices.samples.value, type: int, on_error: reject }
    event_timestamp: TIME
    event_id: ID
    lateness_clock: CLOCK
    allowed_lateness: 5s
    max_skew: 2s
feature_views:
  devices:
    entity: device
    source: batches
    features:
      samples: { count: true, windows: [5s, lifetime] }
      total: { sum: value, window: 20s, hop: exact }
      earliest: { first: value, windows: [5s, 30s] }
      latest: { last: value, window: 30s }
      recent: { last_n: value, n: 5, window: 30s }
  sites:
    entity: site
    source: batches
    where: value > 20
    features:
      total: { sum: value, windows: [5s, 30s] }
";

/// Mostly a list of `element`s; sometimes one without a list, a text that holds the list, or another value.
fn list(random: &mut RandomStream, element: impl Fn(&mut RandomStream) -> String) -> String {
    let elements: Vec<String> = (0..random.between(1, 3)).map(|_| element(random)).collect();
    let list = format!("[ {} ]", elements.join(" , "));
    match random.below(20) {
        0 => (*random.pick(&["[]", "null", "7", "[null]", "[[]]", r#""text""#]).expect("not empty")).to_owned(),
        1 => format!("{list:?}"),
        2 | 3 => element(random),
        _ => list,
    }
}

fn sample(random: &mut RandomStream, clock: Timestamp) -> String {
    let at = match random.below(60) {
        0 => "never".to_owned(),
        1..6 => (clock + Span::seconds(random.between(-9, 3))).to_string(),
        _ => (clock - Span::seconds(random.between(0, 2))).to_string(),
    };
    let value = if random.chance(50) { "[]".to_owned() } else { random.below(100).to_string() };
    format!(r#"{{"id":{},"at":"{at}","value":{value}}}"#, random.below(40))
}

fn payload(random: &mut RandomStream, clock: Timestamp) -> String {
    let devices = list(random, |random| {
        let samples = list(random, |random| sample(random, clock));
        let name = random.pick(&[r#","name":"a""#, r#","name":"a""#, r#","name":"b""#, ""]).expect("not empty");
        format!(r#"{{"id":{},"samples":{samples}{name}}}"#, random.below(40))
    });
    format!(r#"{{"id":{},"at":"{clock}","devices":{devices},"site":{}}}"#, random.below(1_000), random.below(2))
}

fn check(seed: u64) -> Result<u64, String> {
    let text = DEFINITIONS
        .replace("READING", if seed & 1 == 0 { "1" } else { "2" })
        .replace("CLOCK", if seed & 2 == 0 { "event_time" } else { "append_time" })
        .replace("TIME", if seed & 12 == 12 { "at" } else { "devices.samples.at" });
    let mut texts = ["id", "devices.id", "devices.samples.id"].map(|id| text.replace("ID", id));
    texts.rotate_left(seed as usize % 3);
    drawn_logs::check(seed, &texts, payload)
}

#[test]
fn exploded_records_match_reference() {
    let compared: u64 = (0..16).map(|seed| check(seed).unwrap()).sum();
    assert!(compared > 2_500, "{compared}");
}

//! Compares aggregates of `decimal(38, s)` with the reference implementation, for numbers of every length.

use featuregrid_protocol::time::{Span, Timestamp};
use featuregrid_simulations::random::RandomStream;

use crate::drawn_logs;

const DEFINITIONS: &str = r#"
project: tokens
entities:
  wallet: { join_keys: [wallet] }
sources:
  transfers:
    kafka: { topic: transfers }
    format: json
    fields:
      wallet: wallet
      amount: { path: amount, type: "decimal(38, SCALE)" }
      narrow: { path: amount, type: decimal(SCALE) }
    event_timestamp: at
    max_skew: 5s
    allowed_lateness: 20s
feature_views:
  moved:
    entity: wallet
    source: transfers
    derived: { spread: most_30s - least_30s }
    features:
      total: { sum: amount, windows: [5s, 30s, lifetime] }
      usual: { mean: amount, windows: [5s, lifetime] }
      least: { min: amount, windows: [5s, 30s], default: 0 }
      most: { max: amount, windows: [5s, 30s] }
      exact: { sum: amount, window: 20s, hop: exact }
      recent: { max: amount, window: last 3 }
      narrow_total: { sum: narrow, window: 30s }
      large: { count: true, where: amount > 1, window: 30s }
      narrow_large: { count: true, where: narrow > 1, window: 30s }
      middle: { median: "decimal(amount / 1e12, 2)", window: 30s }
"#;
const ADDED: &str = "      net: { sum: 'amount > 0 ? amount * 3 : -amount', windows: [30s, 2m] }\n";

fn payload(random: &mut RandomStream, clock: Timestamp, scale: u64) -> String {
    let digits: String = match random.below(12) {
        0 => "9".repeat(38),
        1 => ((1u64 << 63) - 1 + random.below(3)).to_string(),
        _ => (0..random.between(1, 41)).map(|_| char::from(b'0' + random.below(10) as u8)).collect(),
    };
    let sign = if random.chance(400) { "-" } else { "" };
    let fraction = random.pick(&["", "", ".5", ".49", ".501"]).expect("not empty");
    let odd = random.pick(&["null", "true", r#""NaN""#, r#""many""#, "1e400", "12345678901234567890.5"]);
    let amount = match odd.filter(|_| random.chance(80)) {
        Some(odd) => (*odd).to_owned(),
        None => format!(r#""{sign}{digits}{fraction}e-{scale}""#),
    };
    let at = clock - Span(random.between(0, 15_000_000));
    format!(r#"{{"wallet":{},"at":"{at}","amount":{amount}}}"#, random.below(2))
}

#[test]
fn wide_decimals_match_reference() {
    let mut compared = 0;
    for scale in [0, 1, 2, 6, 9, 10, 17, 18u64] {
        let first = DEFINITIONS.replace("SCALE", &scale.to_string());
        let texts = [first.clone(), first.clone() + ADDED, first];
        compared += drawn_logs::check(scale, &texts, |random, clock| payload(random, clock, scale)).unwrap();
    }
    assert!(compared > 2_000, "{compared}");
}

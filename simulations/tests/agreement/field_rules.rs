//! Compares both readings and both values of `on_error` with the reference implementation, on values of every type.

use featuregrid_protocol::time::Timestamp;
use featuregrid_simulations::random::RandomStream;

use crate::drawn_logs;

const DEFINITIONS: &str = "
project: shop
entities:
  user: { join_keys: [user] }
sources:
  orders:
    kafka: { topic: orders }
    format: json
    reading: READING
    fields:
      user: { path: user KEY }
      amount: { path: [body, amounts, -1], type: decimal(2), on_error: POLICY }
      gift: { path: body.gift, type: bool, on_error: ignore }
      note: { path: body.note, type: text, on_error: POLICY }
    event_timestamp: { path: at, type: TIME }
    event_id: id
    allowed_lateness: 5s
    max_skew: 2s
feature_views:
  orders:
    entity: user
    source: orders
    features:
      orders: { count: true, window: 30s }
      gifts: { count: true, where: gift, window: 30s }
      spend: { sum: amount, windows: [5s, 30s] }
      large: { mean: amount, where: gift || amount > 5, window: 5s }
      notes: { last_n: note, n: 5, window: 5s }
      was_large: { last: amount > 5, window: 5s }
      was_gift: { last: gift, window: 5s }
  gifts:
    entity: user
    source: orders
    where: gift
    features:
      spend: { sum: amount, window: 30s }
";
const VALUES: &str =
    r#"1 0 1.0 7 7.0 0.7e1 -0.0 0.50 1e30 "1" "7.0" "007" "0.50" "" "No" "T" true false null [] "NaN" NaN -Infinity"#;

fn payload(random: &mut RandomStream, clock: Timestamp) -> String {
    let values: Vec<&str> = VALUES.split(' ').collect();
    let [user, id, amount, gift, note] = [(); 5].map(|()| *random.pick(&values).expect("not empty"));
    let mut body = format!(r#"{{"amounts":[3,{amount}],"gift":{gift},"note":{note}}}"#);
    while random.chance(400) && body.len() < 1_000 {
        body = format!("{:?}", &body[..body.len() - usize::from(random.chance(100))]);
    }
    let micros = clock.0;
    let times = [format!("\"{clock}\""), format!("{micros}e-6"), format!("\"{micros}\""), format!("{micros}999")];
    let at = random.pick(&times).expect("not empty");
    let prefix = random.pick(&["", "", "", "", "\u{feff}", "\0\0\0\0\x07"]).expect("not empty");
    format!(r#"{prefix}{{"user":{user},"id":{id},"at":{at},"body":{body}}}"#)
}

fn check(seed: u64) -> Result<u64, String> {
    let text = DEFINITIONS
        .replace("READING", if seed & 3 == 0 { "1" } else { "2" })
        .replace("TIME", if seed & 4 == 0 { "timestamp" } else { "timestamp(us)" })
        .replace("KEY", ["", ", type: int", ", type: text"][seed as usize % 3]);
    drawn_logs::check(seed, &["ignore", "reject", "ignore"].map(|policy| text.replace("POLICY", policy)), payload)
}

#[test]
fn field_rules_match_reference() {
    let compared: u64 = (0..12).map(|seed| check(seed).unwrap()).sum();
    assert!(compared > 1_000, "{compared}");
}

//! Sequences and formulas over their records, from written definitions, with many ties of times and ranks.

use featuregrid_protocol::time::{Span, Timestamp};
use featuregrid_simulations::random::RandomStream;

use crate::drawn_logs;

const DEFINITIONS: &str = "project: shop
entities:
  everyone: { join_keys: [] }
sources:
  orders:
    kafka: { topic: orders }
    format: json
    fields:
      item: { path: item, type: text }
      price: { path: price, type: decimal(2), on_error: ignore }
      stars: { path: stars, type: int }
    event_timestamp: ts
feature_views:
  orders:
    entity: everyone
    source: orders
    features:
      recent: { last_n: [item, price, event_time], n: LENGTH, window: 5m }
      different: { last_n_distinct: [event_time, item, price], n: 6, window: 1m }
      best: { max_by: [item, price], by: stars, n: LENGTH, window: 1m }
      worst: { min_by: [price, event_time], by: stars, window: 1m }
      counts: { histogram: item, exact_up_to: 3, window: 1m }
      usual: { top_k: item, k: 2, exact_up_to: 4, window: 1m }
    request: { cart: { list: { item: text, price: decimal(2) }, max: 4 } }
    derived:
      unseen: sum(request.cart.filter(c, !(c.item in different_item)).map(c, c.price))
      cheaper: request.cart.exists(c, different.exists(r, r.item == c.item && r.price > c.price))
      last_dear: recent.filter(r, r.price > 1)[0].event_time
      known: request.cart.exists(c, c.item in counts)
      first_count: 'recent[0].price > 1 && counts[recent_item[0]] > 2 ? 1 : counts[best_item[0]]'
      usual_size: coalesce(size(usual), 0)
      doubled: usual_size * 2
";

fn payload(random: &mut RandomStream, clock: Timestamp) -> String {
    let item = [r#""a""#, r#""b""#, r#""a,b""#, r#""""#, r#""\u0000""#, "null"][random.below(6) as usize];
    let price = ["0.5", "1", "1.5", "1.5", "null", "1e400", "[]"][random.below(7) as usize];
    let stars = ["1", "2", "2", "3", "null", "[]"][random.below(6) as usize];
    let ts = clock.floor(Span::seconds(1)) - Span::seconds(random.between(0, 3));
    format!(r#"{{"item":{item},"price":{price},"stars":{stars},"ts":"{ts}"}}"#)
}

#[test]
fn sequences_match_reference_while_their_lengths_change() {
    let texts = ["70", "3", "100"].map(|length| DEFINITIONS.replace("LENGTH", length));
    let check = |seed| drawn_logs::check(seed, &texts, payload).unwrap_or_else(|difference| panic!("{difference}"));
    let compared: u64 = (0..6).map(check).sum();
    assert!(compared > 1_000, "{compared}");
}

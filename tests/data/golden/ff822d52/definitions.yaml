# The definitions of `write`: each kind of window and of stored aggregate. Lines marked `later` are applied to the running node.
project: golden
entities:
  user: { join_keys: [user_id] }
  visit: { join_keys: [user_id, shop] }
sources:
  payments:
    kafka: { topic: payments }
    format: json
    fields: { user_id: user_id, shop: { path: shop, type: text }, amount: { path: amount, type: decimal(2) } }
    event_timestamp: ts
    event_id: id
feature_views:
  spend:
    entity: user
    source: payments
    features:
      count: { count: true, windows: [1h, 24h, lifetime, tumbling 1h last, calendar day Europe/Berlin, session 30m] }
      total: { sum: amount, windows: [24h, hopping 2h every 30m, series 1h count 2, last 3] }
      exact: { sum: amount, window: 1h, hop: exact }
      largest: { max: amount, window: 24h }
      spread: { stddev: amount, window: 24h }
      middle: { median: amount, window: 24h }
      shops: { distinct_count: shop, window: 24h }
      favourites: { top_k: shop, k: 2, window: 24h }
      recent: { last_n: amount, n: 3, window: 24h }
      dearest: { max_by: shop, by: amount, window: 24h }
      usual: { decayed_mean: amount, half_life: 1h }
      large: { count: true, where: amount > 50, window: 24h } # later
    derived:
      mean_24h: total_24h / count_24h
  visits:
    entity: visit
    source: payments
    features:
      first_amount: { first: amount, window: lifetime }

# Release 0.3.0 must accept this file, because it founds the cluster.
project: endurance
entities:
  user: { join_keys: [user_id] }
  session: { join_keys: [session_id] }
  customer: { join_keys: [customer_id] }
  merchant: { join_keys: [merchant_id] }
  category: { join_keys: [category] }
tables:
  merchants:
    entity: merchant
    kafka: { topic: merchants }
    format: json
    fields:
      merchant_id: { from: key, type: text }
      category: { path: category, type: text }
      rating: { path: rating, type: int }
sources:
  payments:
    kafka: { topic: payments }
    format: json
    reading: 2
    fields:
      number: { path: id, type: int }
      user_id: { path: user_id, type: text }
      merchant_id: { path: merchant_id, type: text }
      amount: { path: amount, type: int }
    event_timestamp: ts
    event_id: id
  clicks:
    kafka: { topic: clicks }
    format: json
    reading: 2
    fields:
      number: { path: id, type: int }
      session_id: { path: session_id, type: text }
      amount: { path: amount, type: int }
    event_timestamp: ts
    allowed_lateness: 2m
  orders:
    kafka: { topic: orders }
    format: json
    row_key: [order_id]
    delete_if: op == "d"
    fields:
      order_id: { from: key, path: id, type: int }
      op: op
      customer_id: after.customer_id
      total: { path: after.total, type: int }
    event_timestamp: after.created_at
  enriched:
    from: payments
    with: { merchant: merchants }
    fields: { category: merchant.category }
feature_views:
  spend:
    entity: user
    source: payments
    missing: empty
    features:
      count_5m: { count: true, window: 5m }
      sum_1h: { sum: amount, window: 1h }
      sum_lifetime: { sum: amount, window: lifetime }
  sessions:
    entity: session
    source: clicks
    missing: empty
    features:
      count_1m: { count: true, window: 1m }
      sum_5m: { sum: amount, window: 5m }
  categories:
    entity: category
    source: enriched
    missing: empty
    features:
      sum_5m: { sum: amount, window: 5m }
  bought:
    entity: customer
    source: orders
    missing: empty
    features:
      count_lifetime: { count: true, window: lifetime }
      sum_lifetime: { sum: total, window: lifetime }
sinks:
  scored:
    trigger: event
    fields: [number]
    features: ["spend:sum_lifetime"]
    kafka: { topic: scored, delivery: exactly_once }
  activity:
    trigger: event
    fields: [number]
    features: ["sessions:count_1m"]
    kafka: { topic: activity }
  archive:
    trigger: event
    fields: [number]
    features: ["spend:count_5m"]
    parquet: { every: 1m }

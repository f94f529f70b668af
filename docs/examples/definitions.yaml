version: 2
project: shop
entities:
  user: { join_keys: [user_id] }
sources:
  payments:
    kafka: { topic: payments }
    format: json
    fields:
      user_id: user_id
      amount: { path: amount, type: decimal(2) }
    event_timestamp: ts
feature_views:
  user_spend:
    entity: user
    source: payments
    features:
      spend: { sum: amount, windows: [1h, 24h] }
      payments: { count: true, windows: [1h] }

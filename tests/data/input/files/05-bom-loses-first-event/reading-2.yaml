project: shop
entities:
  user: { join_keys: [user_id] }
sources:
  payments:
    kafka: { topic: payments }
    format: json
    reading: 2
    fields: { user_id: user_id, amount: { path: amount, type: decimal(2) } }
    event_timestamp: event_timestamp
feature_views:
  spend:
    entity: user
    source: payments
    features:
      spend: { sum: amount, windows: [1h] }
      count: { count: true, windows: [1h] }

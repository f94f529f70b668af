project: push
entities:
  user: { join_keys: [user_id] }
sources:
  payments:
    kafka: { topic: payments }
    format: json
    fields: { user_id: user_id, amount: { path: amount, type: decimal(2) } }
    event_timestamp: ts
    event_id: id
feature_views:
  spend:
    entity: user
    source: payments
    features:
      count: { count: true, windows: [1h, 24h] }
      total: { sum: amount, windows: [1h, 24h] }

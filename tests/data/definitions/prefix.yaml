project: prefix
entities:
  user: { join_keys: [user_id] }
sources:
  payments:
    kafka: { topic: prefix }
    format: json
    fields: { user_id: user_id, amount: { path: amount, type: decimal(2) } }
    event_timestamp: ts
    allowed_lateness: 300s
feature_views:
  spend:
    entity: user
    source: payments
    features:
      count: { count: true, windows: [5m, 1h] }
      total: { sum: amount, windows: [1h] }

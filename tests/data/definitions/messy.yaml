project: messy
entities:
  user: { join_keys: [user_id] }
sources:
  payments:
    kafka: { topic: messy }
    format: json
    fields: { user_id: user_id, kind: kind, amount: { path: amount, type: decimal(2) } }
    event_timestamp: ts
    allowed_lateness: 1m
    late_policy: dead_letter
feature_views:
  spend:
    entity: user
    source: payments
    where: kind == "purchase"
    features:
      count: { count: true, windows: [5m, 1h] }
      total: { sum: amount, windows: [1h, 24h] }

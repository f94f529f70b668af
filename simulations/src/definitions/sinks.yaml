project: simulation
entities:
  user: { join_keys: [user_id] }
sources:
  events:
    kafka: { topic: events }
    format: json
    fields: { user_id: user.id, type: type, amount: { path: amount, type: decimal(2) } }
    event_timestamp: ts
    event_id: id
    allowed_lateness: 8s
    max_skew: 2s
    slack: 60s
feature_views:
  spend:
    entity: user
    source: events
    features:
      events: { count: true, window: 10s }
      total: { sum: amount, window: 20s }

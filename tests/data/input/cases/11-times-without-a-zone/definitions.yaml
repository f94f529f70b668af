# Times in UTC without an offset.
project: cases
entities:
  thing: { join_keys: [user] }
sources:
  events:
    kafka: { topic: rows }
    format: json
    fields: { user: user, points: { path: points, type: int } }
    event_timestamp: created_at
feature_views:
  v:
    entity: thing
    source: events
    features:
      n:      { count: true, windows: [1h] }
      points: { sum: points, windows: [1h] }

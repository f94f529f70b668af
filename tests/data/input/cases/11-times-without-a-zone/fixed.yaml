# Times in UTC without an offset.
project: cases
entities:
  thing: { join_keys: [user] }
sources:
  events:
    kafka: { topic: rows }
    format: json
    reading: 2
    fields: { user: user, points: { path: points, type: int } }
    event_timestamp: { path: created_at, zone: UTC }
feature_views:
  v:
    entity: thing
    source: events
    features:
      n:      { count: true, windows: [1h] }
      points: { sum: points, windows: [1h] }

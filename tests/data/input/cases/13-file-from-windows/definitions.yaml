# A byte order mark, CR LF and an empty last line.
project: cases
entities:
  thing: { join_keys: [user] }
sources:
  events:
    kafka: { topic: export }
    format: json
    fields: { user: user, points: { path: points, type: int } }
    event_timestamp: ts
feature_views:
  v:
    entity: thing
    source: events
    features:
      n:      { count: true, windows: [1h] }
      points: { sum: points, windows: [1h] }

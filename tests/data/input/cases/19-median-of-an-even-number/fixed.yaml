# The median of 0 to 9 is 4: percentiles are by nearest rank.
project: cases
entities:
  thing: { join_keys: [user] }
sources:
  events:
    kafka: { topic: tens }
    format: json
    reading: 2
    fields: { user: user, x: { path: x, type: int } }
    event_timestamp: ts
feature_views:
  v:
    entity: thing
    source: events
    features:
      half: { median: x, window: 1h }
      p90:  { percentile: x, p: 90, window: 1h }

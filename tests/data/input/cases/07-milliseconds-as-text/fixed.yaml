# Every value is a text, also the milliseconds of the event time.
project: cases
entities:
  thing: { join_keys: [train] }
sources:
  events:
    kafka: { topic: trains }
    format: json
    reading: 2
    fields: { train: body.train_id, late: { path: body.variation, type: int } }
    event_timestamp: body.actual_timestamp
feature_views:
  v:
    entity: thing
    source: events
    features:
      n:     { count: true, windows: [1h] }
      late:  { sum: late, windows: [1h] }
      worst: { max: late, windows: [1h] }

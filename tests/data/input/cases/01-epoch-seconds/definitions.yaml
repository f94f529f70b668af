# Seconds since 1970, whole or with a fraction. As milliseconds they lie in January 1970.
project: cases
entities:
  thing: { join_keys: [meter] }
sources:
  events:
    kafka: { topic: readings }
    format: json
    fields: { meter: meter, kw: { path: kw, type: decimal(3) } }
    event_timestamp: time
feature_views:
  v:
    entity: thing
    source: events
    features:
      n:    { count: true, windows: [1h] }
      mean: { mean: kw, windows: [1h] }
      peak: { max: kw, windows: [1h] }

# A column with gaps became floats: the key 7 is 7.0, and a missing amount is a bare NaN.
project: cases
entities:
  thing: { join_keys: [customer] }
sources:
  events:
    kafka: { topic: orders }
    format: json
    fields: { customer: customer, amount: { path: amount, type: decimal(2) } }
    event_timestamp: ts
feature_views:
  v:
    entity: thing
    source: events
    features:
      n:     { count: true, windows: [1h] }
      spend: { sum: amount, windows: [1h] }
      mean:  { mean: amount, windows: [1h] }
      least: { min: amount, windows: [1h] }

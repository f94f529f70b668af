# The event is a text that holds JSON.
project: cases
entities:
  thing: { join_keys: [customer] }
sources:
  events:
    kafka: { topic: outbox }
    format: json
    reading: 2
    fields: { customer: payload.customer, total: { path: payload.total, type: decimal(2) } }
    event_timestamp: at
feature_views:
  v:
    entity: thing
    source: events
    features:
      n:       { count: true, windows: [1h] }
      spend:   { sum: total, windows: [1h] }
      largest: { max: total, windows: [1h] }

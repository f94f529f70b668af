# Amounts of 22 to 30 digits are exact; 2^256 - 1 fits no type and is flagged.
project: cases
entities:
  thing: { join_keys: [wallet] }
sources:
  events:
    kafka: { topic: transfers }
    format: json
    reading: 2
    fields: { wallet: from, amount: { path: value, type: decimal(38, 0) } }
    event_timestamp: ts
feature_views:
  v:
    entity: thing
    source: events
    features:
      n:     { count: true, windows: [1h] }
      moved: { sum: amount, windows: [1h] }
      most:  { max: amount, windows: [1h] }

# Unscaled decimals in base64. One of them, "5000", looks like a number and is -16186.36.
project: cases
entities:
  thing: { join_keys: [customer] }
sources:
  events:
    kafka: { topic: shop.public.orders }
    format: json
    fields: { customer: after.customer, total: { path: after.total, type: decimal(2) } }
    event_timestamp: source.ts_ms
feature_views:
  v:
    entity: thing
    source: events
    features:
      n:     { count: true, windows: [1h] }
      spend: { sum: total, windows: [1h] }

# Member names with dots and spaces.
project: cases
entities:
  thing: { join_keys: [host] }
sources:
  events:
    kafka: { topic: metrics }
    format: json
    reading: 2
    fields: { host: [host.name], load: { path: [system.load.1m], type: decimal(2) }, region: { path: Cloud Region, type: text } }
    event_timestamp: '@timestamp'
feature_views:
  v:
    entity: thing
    source: events
    features:
      n:    { count: true, windows: [5m] }
      mean: { mean: load, windows: [5m] }
      last: { last: load, window: 5m }
      region: { last: region, window: 5m }

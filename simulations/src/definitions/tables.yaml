project: sim
entities:
  user: { join_keys: [user] }
sources:
  payments: { kafka: { topic: payments }, format: json, fields: { user: user }, event_timestamp: ts }
feature_views:
  spend: { entity: user, source: payments, features: { n: { count: true, window: lifetime } } }
tables:
  profiles:
    entity: user
    kafka: { topic: profiles }
    format: json
    fields: { user: { from: key }, v: { path: v, type: int } }
    keep: 1m
  tastes:
    entity: user
    files: { connection: exports, path: tastes }
    timestamp: ts
    delay: 10s
    ttl: 5m
    keep: 1m
    fields: { user: user, v: { path: v, type: int } }
joined_views:
  checkout:
    joins: { paid: spend, profile: profiles }
    derived: { n: paid.n, v: profile.v }

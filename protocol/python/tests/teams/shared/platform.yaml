project: shop
owner: platform
entities:
  user: { join_keys: [user_id], description: A customer }
sources:
  logins:
    kafka: { topic: logins }
    format: json
    fields: { user_id: user_id }
    event_timestamp: ts
    deprecated: nobody logs in
  payments:
    kafka: { topic: payments }
    format: json
    fields: { user_id: user_id, amount: { path: amount, type: decimal(2) } }
    event_timestamp: ts
feature_views:
  activity:
    entity: user
    source: payments
    protected: true
    features:
      visits: { count: true, window: 1h }
      smallest: { min: amount, window: 1h }

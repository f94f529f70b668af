project: shop
entities:
  user: { join_keys: [user_id] }
  merchant: { join_keys: [merchant_id] }
  pair: { join_keys: [user_id, merchant_id] }
sources:
  payments:
    kafka: { topic: payments }
    format: json
    fields: { user_id: user_id, merchant_id: merchant_id, amount: { path: amount, type: decimal(2) } }
    event_timestamp: ts
    event_id: id
  logins:
    kafka: { topic: logins }
    format: json
    fields: { user_id: user.id }
    event_timestamp: ts
feature_views:
  user_spend:
    entity: user
    source: payments
    features:
      spend: { sum: amount, windows: [1h] }
      count: { count: true, windows: [1h] }
    request: { amount: decimal(2) }
    derived: { ratio: request.amount / spend_1h }
  user_logins: { entity: user, source: logins, features: { count: { count: true, windows: [1h] } } }
  merchant_sales: { entity: merchant, source: payments, features: { sales: { count: true, windows: [1h] } } }
  pair_visits: { entity: pair, source: payments, features: { visits: { count: true, window: 1h } } }
feature_services:
  fraud_v1: [user_spend:spend_1h, user_spend:ratio, merchant_sales]

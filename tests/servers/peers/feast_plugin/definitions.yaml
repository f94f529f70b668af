project: shop
entities:
  user: { join_keys: [user_id] }
  merchant: { join_keys: [merchant_id] }
  pair: { join_keys: [user_id, merchant_id] }
sources:
  payments:
    kafka: { topic: payments }
    format: json
    fields: { user_id: user_id, merchant_id: merchant_id, amount: { path: amount, type: decimal(2) }, item: { path: item, type: text } }
    event_timestamp: ts
feature_views:
  user_spend:
    entity: user
    source: payments
    features:
      spend: { sum: amount, window: 24h }
      large_mean: { mean: amount, where: amount > 10, window: 24h }
      items: { last_n: item, n: 3, where: amount > 10, window: 24h }
      kinds: { histogram: item, where: amount > 10, window: 24h }
      has_large: { any: amount > 10, window: 24h }
    request: { price: decimal(2) }
    derived: { ratio: request.price / spend }
  user_recent: { entity: user, source: payments, max_age: 1m, features: { recent: { count: true, window: 24h } } }
  merchant_sales: { entity: merchant, source: payments, features: { sales: { count: true, window: 24h } } }
  pair_visits: { entity: pair, source: payments, features: { visits: { count: true, window: 24h } } }
feature_services:
  fraud_v1: [user_spend, merchant_sales, pair_visits]

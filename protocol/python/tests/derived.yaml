project: shop
entities:
  user: { join_keys: [user_id] }
  merchant: { join_keys: [merchant_id] }
sources:
  payments:
    kafka: { topic: payments }
    format: json
    reading: 2
    fields: { user_id: user_id, merchant_id: { path: merchant_id, type: text }, amount: { path: amount, type: int } }
    event_timestamp: ts
  compared: { from: payments, every: 100ms, with: { before: spend }, fields: { is_above: amount > before.mean } }
  placed: { from: payments, with: { merchant: { view: merchants, wait: 0s } }, fields: { kind: merchant.category } }
feature_views:
  spend: { entity: user, source: payments, features: { mean: { mean: amount, window: 24h } } }
  habits: { entity: user, source: compared, features: { above: { count: true, where: is_above, window: 24h } } }
  meals: { entity: user, source: placed, features: { food: { sum: amount, where: kind == 'food', window: 24h } } }
tables:
  merchants:
    entity: merchant
    kafka: { topic: merchants }
    format: json
    fields: { merchant_id: { from: key }, category: { path: category, type: text } }

version: 2
project: shop
entities:
  user: { join_keys: [user_id] }
  merchant: { join_keys: [merchant_id] }
sources:
  payments:
    kafka: { topic: payments }
    format: json
    fields:
      user_id: user_id
      merchant_id: { path: merchant_id, type: text }
      amount: { path: amount, type: decimal(2) }
    event_timestamp: ts
  disputes:
    kafka: { topic: disputes }
    format: json
    fields: { user_id: user_id, merchant_id: { path: merchant_id, type: text } }
    event_timestamp: ts
feature_views:
  spend:
    entity: user
    source: payments
    features:
      n: { count: true, window: 24h }
      shop: { last: merchant_id, window: lifetime }
  user_disputes:
    entity: user
    source: disputes
    features:
      n: { count: true, window: 24h }
  merchant_disputes:
    entity: merchant
    source: disputes
    features:
      n: { count: true, window: 24h }
joined_views:
  checkout:
    request: { merchant_id: text }
    joins:
      paid: spend
      disputed: user_disputes
      merchant: { view: merchant_disputes, key: { merchant_id: paid.shop } }
    derived:
      payments: paid.n
      dispute_rate: disputed.n / paid.n
      last_merchant_disputes: merchant.n
      is_new_merchant: { expr: request.merchant_id != paid.shop, default: true }

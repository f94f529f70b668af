version: 2
project: shop
entities:
  merchant: { join_keys: [merchant_id] }
  user_category: { join_keys: [user_id, category] }
tables:
  merchants:
    entity: merchant
    files: { connection: exports, path: merchants.csv }
    fields:
      merchant_id: merchant_id
      category: { path: category, type: text }
sources:
  payments:
    kafka: { topic: payments }
    format: json
    fields:
      user_id: user_id
      merchant_id: merchant_id
      amount: { path: amount, type: decimal(2) }
    event_timestamp: ts
  enriched:
    from: payments
    with:
      merchant: merchants
    fields:
      category: merchant.category
feature_views:
  by_category:
    entity: user_category
    source: enriched
    features:
      spend: { sum: amount, windows: [24h, 30d] }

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
feature_views:
  spend:
    entity: user
    source: payments
    features:
      n: { count: true, window: 24h }
      shop: { last: merchant_id, window: lifetime }
tables:
  profiles:
    entity: user
    kafka: { topic: profiles }
    format: json
    fields:
      user_id: { from: key }
      op: op
      country: { path: country, type: text }
      created: { path: created, type: timestamp }
    delete_if: op == "d"
  merchants:
    entity: merchant
    files: { connection: exports, path: merchants.csv }
    fields:
      merchant_id: merchant_id
      category: { path: category, type: text }
joined_views:
  checkout:
    request: { country: text }
    joins:
      paid: spend
      profile: profiles
      merchant: { view: merchants, key: { merchant_id: paid.shop } }
    derived:
      payments: paid.n
      foreign: request.country != profile.country
      age_days: { expr: (as_of() - profile.created) / 86400, default: 0 }
      category: merchant.category

project: sim
entities:
  user: { join_keys: [user_id] }
  shop: { join_keys: [shop_id] }
sources:
  payments:
    kafka: { topic: payments }
    format: json
    explode: rows
    fields:
      user_id: rows.user.id
      shop_id: rows.shop
      type: rows.type
      amount: { path: rows.amount, type: "decimal(38, 18)" }
      units: { path: rows.units, type: int }
    event_timestamp: rows.ts
    event_id: id
    allowed_lateness: 1s
    max_skew: 2s
feature_views:
  shop_sales:
    entity: shop
    source: payments
    where: type != "visit"
    features:
      sold: { sum: units, windows: [2s, 20s], hop: 1s }
  user_spend:
    entity: user
    source: payments
    features:
      purchases: { count: true, windows: [2s, lifetime] }
      spend: { sum: amount, windows: [2s, 10s] }
      largest: { max: amount, windows: [10s] }
      first_units: { first: units, windows: [2s, 10s] }
      last_units: { last: units, windows: [10s] }

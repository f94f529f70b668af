# The definitions that `featuregrid demo fraud` uses: thirty payment features per user.
version: 2
project: payments
entities:
  user: { join_keys: [user_id] }
sources:
  transactions:
    kafka: { topic: payments }
    format: json
    fields:
      user_id: payload.user_id
      type: payload.event_type
      amount: { path: payload.properties.amount, type: decimal(2) }
    event_timestamp: metadata.timestamp
    allowed_lateness: 1m
feature_views:
  user_spend:
    entity: user
    source: transactions
    features:
      events: { count: true, windows: [5m, 1h, 24h] }
      amount_sum: { sum: amount, windows: [5m, 1h, 24h] }
      amount_mean: { mean: amount, windows: [5m, 1h, 24h] }
      amount_min: { min: amount, windows: [5m, 1h, 24h] }
      amount_max: { max: amount, windows: [5m, 1h, 24h] }
      purchases: { count: true, where: type == "purchase", windows: [5m, 1h, 24h] }
      spend: { sum: amount, where: type == "purchase", windows: [5m, 1h, 24h] }
      spend_mean: { mean: amount, where: type == "purchase", windows: [5m, 1h, 24h] }
      spend_min: { min: amount, where: type == "purchase", windows: [5m, 1h, 24h] }
      spend_max: { max: amount, where: type == "purchase", windows: [5m, 1h, 24h] }

version: 2
project: recipes
entities:
  user: { join_keys: [user_id] }
  order: { join_keys: [order_id] }
  driver: { join_keys: [driver_id] }
  impression: { join_keys: [impression_id] }
  campaign: { join_keys: [campaign_id] }
tables:
  orders:
    entity: order
    kafka: { topic: orders }
    format: json
    fields: { order_id: { from: key }, driver_id: { path: driver_id, type: text } }
sources:
  payments:
    kafka: { topic: payments }
    format: json
    fields:
      user_id: user_id
      amount: { path: amount, type: decimal(2) }
      lat: { path: lat, type: decimal(6) }
      lon: { path: lon, type: decimal(6) }
    event_timestamp: ts
  trips:
    kafka: { topic: trips }
    format: json
    fields: { order_id: order_id }
    event_timestamp: ts
  impressions:
    kafka: { topic: impressions }
    format: json
    fields: { impression_id: impression_id, campaign_id: { path: campaign_id, type: text } }
    event_timestamp: ts
  clicks:
    kafka: { topic: clicks }
    format: json
    fields: { impression_id: impression_id }
    event_timestamp: ts
  compared:
    from: payments
    with: { before: habits }
    fields: { is_above: amount > before.usual }
  moves:
    from: payments
    with: { before: place }
    fields:
      jump_km: decimal(distance_km(lat, lon, before.lat, before.lon), 1)
  driven:
    from: trips
    with: { order: orders }
    fields: { driver_id: order.driver_id }
  attributed:
    from: clicks
    with:
      impression: { view: shown, wait: 10s }
    fields: { campaign_id: impression.campaign_id }
feature_views:
  habits: { entity: user, source: payments, features: { usual: { mean: amount, window: 30d } } }
  unusual: { entity: user, source: compared, features: { above: { count: true, where: is_above, window: 24h } } }
  place:
    entity: user
    source: payments
    features: { lat: { last: lat, window: 7d }, lon: { last: lon, window: 7d } }
  travel: { entity: user, source: moves, features: { km: { sum: jump_km, window: 24h } } }
  driver_trips: { entity: driver, source: driven, features: { trips: { count: true, window: 24h } } }
  shown: { entity: impression, source: impressions, features: { campaign_id: { last: campaign_id, window: 1h } } }
  campaign_clicks: { entity: campaign, source: attributed, features: { clicks: { count: true, window: 24h } } }

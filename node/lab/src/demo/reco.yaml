# A shop: user interests and item performance, from one topic. The definitions of `featuregrid demo reco`;
# `featuregrid produce clicks` fills their topic.
version: 2
project: shop
entities:
  user: { join_keys: [user_id] }
  item: { join_keys: [item_id] }
sources:
  user_events:
    kafka: { topic: user_events }
    format: json
    fields:
      user_id: payload.user_id
      type: payload.event_type
      item_id: payload.properties.item_id
      price: { path: payload.properties.price, type: decimal(2) }
      dwell_ms: { path: payload.properties.dwell_ms, type: int }
    event_timestamp: metadata.timestamp
    allowed_lateness: 1m
feature_views:
  user_interest:
    entity: user
    source: user_events
    features:
      events: { count: true, windows: [5m, 1h, 24h] }
      views: { count: true, where: type == "view", windows: [1h, 24h] }
      clicks: { count: true, where: type == "click", windows: [5m, 1h, 24h] }
      carts: { count: true, where: type == "add_to_cart", windows: [1h, 24h] }
      searches: { count: true, where: type == "search", windows: [1h, 24h] }
      spend: { sum: price, where: type == "purchase", windows: [24h, lifetime] }
      dwell_ms_mean: { mean: dwell_ms, windows: [1h], default: 0 }
    derived:
      click_rate_24h: clicks_24h / views_24h
  item_popularity:
    entity: item
    source: user_events
    where: type != "search"
    features:
      views: { count: true, where: type == "view", windows: [1h, 24h] }
      clicks: { count: true, where: type == "click", windows: [1h, 24h] }
      purchases: { count: true, where: type == "purchase", windows: [24h, lifetime] }
      revenue: { sum: price, where: type == "purchase", windows: [24h] }
    derived:
      click_rate_24h: clicks_24h / views_24h
feature_services:
  ranking_v1: [user_interest:clicks_5m, user_interest:click_rate_24h, user_interest:dwell_ms_mean_1h]

project: shop
entities:
  user: { join_keys: [user_id] }
  product: { join_keys: [item] }
  everyone: { join_keys: [] }
sources:
  clicks:
    kafka: { topic: clicks }
    format: json
    fields:
      user_id: user_id
      item: { path: item, type: text }
      price: { path: price, type: decimal(2) }
      shelf: { path: shelf, type: int }
    event_timestamp: ts
tables:
  products:
    entity: product
    kafka: { topic: products }
    format: json
    fields:
      item: { from: key }
      embedding: { path: embedding, type: vector(3) }
      tags: { path: tags, type: { list: text, max: 4 } }
feature_views:
  history:
    entity: user
    source: clicks
    features:
      recent: { last_n: [item, price, shelf, event_time], n: 3, window: 24h }
      recent_count: { count: true, window: 24h }
    request: { cart: { list: { item: text, price: decimal(2) }, max: 100 } }
    derived:
      unseen_total: sum(request.cart.filter(c, !(c.item in recent_item)).map(c, c.price))
      likes_tea: '"tea" in recent_item'
      last_item: recent_item[0]
      last_time: recent_event_time[0]
  trending:
    entity: everyone
    source: clicks
    features:
      clicks: { count: true, window: 24h }
      top: { top_k: item, k: 2, window: 24h }
joined_views:
  ranking:
    request: { taste: vector(3), visits: { list: timestamp } }
    joins: { user: history, product: products }
    derived:
      score: dot(request.taste, product.embedding)
      earlier_visits: request.visits.filter(v, is_null(v) || v < user.last_time)

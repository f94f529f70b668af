version: 2
project: shop
entities:
  customer: { join_keys: [customer_id] }
sources:
  orders:
    kafka: { topic: shop.public.orders }
    format: json
    row_key: [order_id]
    delete_if: op == "d"
    fields:
      order_id: { from: key, path: payload.id, type: int }
      op: payload.op
      customer_id: payload.after.customer_id
      status: payload.after.status
      total: { path: payload.after.total, type: decimal(2), encoding: base64 }
    event_timestamp: payload.after.created_at
feature_views:
  bought:
    entity: customer
    source: orders
    where: status != "cancelled"
    features:
      orders: { count: true, windows: [24h] }
      spend: { sum: total, windows: [24h, lifetime] }
      open: { count: true, where: status == "open", window: lifetime }

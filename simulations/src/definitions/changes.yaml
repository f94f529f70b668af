# Without the part `rows`, these are the definitions of the reference implementation.
project: sim
entities:
  customer: { join_keys: [customer] }
  shop: { join_keys: [shop] }
sources:
  orders:
    kafka: { topic: orders }
    format: json
    reading: 2
    row_key: [id] # rows
    delete_if: op == "d" # rows
    fields:
      id: { from: key, path: id, type: int } # rows
      op: op # rows
      customer: customer
      shop: shop
      status: status
      total: { path: total, type: decimal(2) }
      points: { path: points, type: int }
      fee: { path: fee, type: int, on_error: reject }
    event_timestamp: ts
    max_skew: 30s
    slack: 2m
  payments: { kafka: { topic: payments }, format: json, fields: { customer: customer, shop: shop }, event_timestamp: ts } # rows
  scored: # rows
    from: payments # rows
    with: { a: bought, b: recent, c: sold, d: trend } # rows
    fields: { open: a.open_1h, earned: b.earned_1m, spread: c.spread, pace: d.orders } # rows
feature_views:
  bought:
    entity: customer
    source: orders
    where: status != "cancelled"
    features:
      orders: { count: true, windows: [1m, 1h, 30d, lifetime] }
      open: { count: true, where: status == "open", windows: [1h, lifetime] }
      pace: { rate: true, window: 10m }
      spend: { sum: total, windows: [1m, 24h, lifetime, tumbling 5m, tumbling 5m last, hopping 1h every 10m] }
      average: { mean: total, window: 1h, default: 0 }
      earlier: { sum: total, window: 1h, offset: 1h }
      hourly: { sum: points, windows: [series 1h count 3] }
      fees: { sum: fee, window: lifetime } # fees
      yearly: { sum: total, window: 365d } # year
    derived:
      share: open_lifetime / orders_lifetime
  recent:
    entity: customer
    source: orders
    ttl: 1h
    missing: empty
    features:
      earned: { sum: points, windows: [1m, lifetime] }
  sold:
    entity: shop
    source: orders
    features:
      days: { sum: total, windows: [calendar day Europe/Berlin, calendar month Europe/Berlin last] }
      variance: { variance: points, windows: [1h, lifetime] }
      sample: { variance_sample: total, window: 7d }
      stddev: { stddev: total, window: 10m }
      spread: { stddev_sample: points, window: 24h }
  trend:
    entity: shop
    source: orders
    features:
      orders: { decayed_count: true, half_life: 1m }
      earned: { decayed_sum: points, half_life: 1h }
      average: { decayed_mean: total, half_life: 1h }
      variance: { decayed_variance: points, half_life: 1h }
      stddev: { decayed_stddev: total, half_life: 1m }

cases:
  only the second payment exceeds the mean of the earlier payments:
    events:
      payments:
        - { user_id: u1, amount: 10, ts: 2026-03-05T10:00:00Z }
        - { user_id: u1, amount: 20, ts: 2026-03-05T10:10:00Z }
        - { user_id: u1, amount: 15, ts: 2026-03-05T10:20:00Z }
    reads:
      - { as_of: 2026-03-05T11:00:00Z, keys: { user_id: u1 }, expect: { unusual: { above: 1 } } }
  from Berlin to Paris and back:
    events:
      payments:
        - { user_id: u1, lat: 52.52, lon: 13.40, ts: 2026-03-05T10:00:00Z }
        - { user_id: u1, lat: 48.86, lon: 2.35, ts: 2026-03-05T10:10:00Z }
        - { user_id: u1, lat: 52.52, lon: 13.40, ts: 2026-03-05T10:20:00Z }
    reads:
      - { as_of: 2026-03-05T11:00:00Z, keys: { user_id: u1 }, expect: { travel: { km: 1754.2 } } }
  a trip keeps its original driver when the order is reassigned:
    rows:
      orders:
        - { $key: o1, driver_id: d1 }
        - { $key: o1, driver_id: d2, $timestamp: 2026-03-05T10:30:00Z }
    events:
      trips:
        - { order_id: o1, ts: 2026-03-05T10:00:00Z }
    reads:
      - { as_of: 2026-03-05T11:00:00Z, keys: { driver_id: d1 }, expect: { driver_trips: { trips: 1 } } }
  a click matches an impression that is timestamped five seconds later:
    events:
      impressions:
        - { impression_id: i1, campaign_id: spring, ts: 2026-03-05T10:00:00Z }
        - { impression_id: i2, campaign_id: spring, ts: 2026-03-05T10:20:05Z }
      clicks:
        - { impression_id: i1, ts: 2026-03-05T10:10:00Z }
        - { impression_id: i2, ts: 2026-03-05T10:20:00Z }
    reads:
      - { as_of: 2026-03-05T11:00:00Z, keys: { campaign_id: spring }, expect: { campaign_clicks: { clicks: 2 } } }

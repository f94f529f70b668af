cases:
  a payment leaves the window:
    events:
      payments:
        - { user_id: u1, amount: 1, ts: 2026-03-05T09:30:00Z }
        - { user_id: u1, amount: 2, ts: 2026-03-05T10:30:00Z }
    reads:
      - { as_of: 2026-03-05T11:00:00Z, keys: { user_id: u1 }, expect: { spend: { total: 2 } } }

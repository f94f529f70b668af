cases:
  a payment abroad:
    events:
      payments:
        - { user_id: u1, merchant_id: m7, amount: 20, ts: 2026-03-05T10:00:00Z }
        - { user_id: u1, merchant_id: m8, amount: 5, ts: 2026-03-05T08:00:00Z, $outcome: late }
    rows:
      profiles:
        - { $key: u1, country: DE, created: 2026-03-01T11:00:00Z }
        - { $key: u1, $payload: null, $timestamp: 2026-03-05T12:00:00Z }
      merchants:
        - { merchant_id: m7, category: food }
    reads:
      - as_of: 2026-03-05T11:00:00Z
        keys: { user_id: u1 }
        request: { country: FR }
        expect:
          checkout: { payments: 1, foreign: true, age_days: 4, category: food }
      - as_of: 2026-03-05T13:00:00Z
        keys: { user_id: u1 }
        status:
          profiles: { country: NOT_FOUND }
          checkout: { age_days: DEFAULTED }

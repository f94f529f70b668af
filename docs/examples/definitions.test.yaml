cases:
  an older payment counts toward the day but not the hour:
    events:
      payments:
        - { user_id: u1, amount: 12.50, ts: 2026-03-05T09:30:00Z }
        - { user_id: u1, amount: 30.00, ts: 2026-03-05T10:15:00Z }
        - { user_id: u1, amount: 4.99, ts: 2026-03-05T10:40:00Z }
    reads:
      - as_of: 2026-03-05T10:45:00Z
        keys: { user_id: u1 }
        expect:
          user_spend:
            spend_1h: 34.99
            spend_24h: 47.49  # all three payments

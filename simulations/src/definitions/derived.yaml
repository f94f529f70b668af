# A line that ends with the names of parts is left out unless the definitions have all of these.
project: sim
entities:
  user: { join_keys: [user] }
  merchant: { join_keys: [merchant_id] }
  order: { join_keys: [order_id] }
  category: { join_keys: [category] }
sources:
  payments:
    kafka: { topic: payments }
    format: { csv: { columns: [user, amount, merchant_id, order_id, ts] } }
    fields: { user: user, merchant_id: merchant_id, order_id: order_id, amount: { path: amount, type: int } }
    event_timestamp: ts
    allowed_lateness: 10s
    max_skew: 2s
    slack: 30s
  enriched:                                                           # enriched
    from: payments                                                    # enriched
    with:                                                             # enriched
      merchant: merchants                                             # enriched
      order: { view: orders, wait: 3s }                               # enriched
      before: purchases                                               # enriched
      owner: { view: purchases, key: { user: merchant.owner } }       # enriched owner
    fields:                                                           # enriched
      category: merchant.category                                     # enriched
      fee: order.fee                                                  # enriched
      is_above: amount > before.smallest                              # enriched
      spent: before.total                                             # enriched
      largest: before.largest                                         # enriched largest
      owner_spent: owner.total                                        # enriched owner
  chained:                                                            # enriched chained
    from: payments                                                    # enriched chained
    with: { seen: by_user }                                           # enriched chained
    fields: { above_before: seen.above }                              # enriched chained
tables:
  merchants:
    entity: merchant
    files: { connection: exports, path: merchants }
    timestamp: ts
    keep: 30s
    fields:
      merchant_id: merchant_id
      category: { path: category, type: text }
      owner: { path: owner, type: text }
  orders:
    entity: order
    kafka: { topic: orders }
    format: json
    fields: { order_id: { from: key }, fee: { path: fee, type: int } }
feature_views:
  purchases:
    entity: user
    source: payments
    where: amount > 0
    features:
      total: { sum: amount, window: lifetime }
      smallest: { min: amount, window: lifetime }
      largest: { max: amount, window: lifetime }                      # largest
  by_user:                                                            # enriched
    entity: user                                                      # enriched
    source: enriched                                                  # enriched
    features:                                                         # enriched
      amount: { sum: amount, window: lifetime }                       # enriched
      above: { count: true, where: is_above, window: lifetime }       # enriched
      fees: { sum: fee, window: lifetime }                            # enriched
      spent: { sum: spent, window: lifetime }                         # enriched
      spent_lately: { sum: spent, window: 20s, hop: 5s }              # enriched
      largest: { sum: largest, window: lifetime }                     # enriched largest
      owner_spent: { sum: owner_spent, window: lifetime }             # enriched owner
  by_category:                                                        # enriched
    entity: category                                                  # enriched
    source: enriched                                                  # enriched
    features: { amount: { sum: amount, window: lifetime } }           # enriched
  streaks:                                                            # enriched chained
    entity: user                                                      # enriched chained
    source: chained                                                   # enriched chained
    features: { streak: { sum: above_before, window: lifetime } }     # enriched chained

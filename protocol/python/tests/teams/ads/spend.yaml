owner: ads
variables: { WINDOW: 1h }
feature_views:
  spend:
    entity: user
    source: payments
    description: What a user <b>pays</b>
    tags: { tier: gold }
    features:
      total: { sum: amount, window: '${WINDOW}', description: In euros, tags: [pii] }
      average: { mean: amount, window: 1h }
      largest: { max: amount, window: 1h, deprecated: use total }
joined_views:
  worth:
    joins: { spend: spend, activity: activity }
    derived: { per_visit: spend.total / activity.visits }
feature_services:
  ranker: { features: [spend:total, activity:visits, spend:average], description: Ranks ads }

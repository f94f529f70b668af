# The platform team's release of a cluster that several teams share. The other teams apply their own files with
# `featuregrid apply --only`, and no upgrade or restart removes their objects.
config:
  kafka: { brokers: "kafka:9092" }
  store: { url: s3://features/production }
  tls: { clients: optional }
secrets: { tls: grid-certificate }

only: true
variables: { ENV: production }
# These usually come from files, with --set-file definitionFiles.sources=sources.yaml.
definitionFiles:
  sources: |
    project: shop
    owner: platform
    variables: [ENV]
    entities:
      user: { join_keys: [user_id] }
    sources:
      payments:
        kafka: { topic: '${ENV}.payments' }
        format: json
        fields: { user_id: user_id, amount: { path: amount, type: decimal(2) } }
        event_timestamp: ts
  activity: |
    owner: platform
    feature_views:
      user_activity:
        entity: user
        source: payments
        features:
          payments: { count: true, window: 1h }

access:
  issuers:
    cluster: { kubernetes: true, audience: featuregrid }
  grants:
    - { to: "cluster:sub=system:serviceaccount:ads:deployer", may: [define], only: { owner: ads } }
    - { to: "cluster:sub=system:serviceaccount:ads:deployer", may: [read], only: { owner: ads, sources: [payments] } }
    - { to: "cluster:sub=system:serviceaccount:ads:ranker", may: [read], only: { owner: ads, views: [user_activity] } }
    # /metrics needs a grant without `only`.
    - { to: "cluster:sub=system:serviceaccount:monitoring:prometheus", may: [read] }

# A starting point for production: three nodes, two replicas of each range, access to the bucket by an IAM role, TLS, and roles.
# certificates.yaml shows how cert-manager creates the Secret `grid-certificate`.
config:
  kafka: { brokers: "kafka-0.kafka:9092,kafka-1.kafka:9092" }
  store: { url: s3://features/production, region: eu-central-1 }
  history: { compact_after: 1d }
  tls: { clients: optional }
serviceAccount:
  annotations: { eks.amazonaws.com/role-arn: "arn:aws:iam::123456789012:role/features" }
secrets: { tls: grid-certificate, reloadGossip: true }
# Pods call with a projected token of their service account, for the audience featuregrid.
access:
  issuers:
    cluster: { kubernetes: true, audience: featuregrid }
  grants:
    - { to: "cluster:sub=system:serviceaccount:fraud:scorer", may: [read], limits: { calls: 5000/s, at_once: 256 } }
    - { to: "cluster:sub=system:serviceaccount:fraud:deployer", may: [define] }
    - { to: "cluster:sub=system:serviceaccount:monitoring:prometheus", may: [read] }

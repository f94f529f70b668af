# Only the pods of one team have access. The Secrets and the service account exist already, as with GitOps.
config:
  kafka: { brokers: "kafka:9092" }
  store: { url: s3://features/grid, sse: "aws:kms", kms_key: alias/features }
secrets: { gossip: grid-keys }
serviceAccount: { name: features }
networkPolicy:
  clients: [{ namespaceSelector: { matchLabels: { team: fraud } } }]
image: { repository: registry.example/featuregrid, tag: 0.4.0, pullSecrets: [{ name: registry }] }

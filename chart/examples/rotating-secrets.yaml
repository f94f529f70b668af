# Secrets that rotate without a restart. The Secret `grid-files` has the keys kafka-password, pager-token and tenant.
config:
  kafka:
    brokers: broker.example:9094
    settings:
      security.protocol: SASL_SSL
      sasl.mechanism: SCRAM-SHA-512
      sasl.username: grid
      sasl.password: file:/etc/featuregrid-secrets/kafka-password
  store: { url: s3://features }
  connections:
    pager:
      url: https://pager.example/events
      token: file:/etc/featuregrid-secrets/pager-token
      headers: X-Tenant=file:/etc/featuregrid-secrets/tenant
secrets: { gossip: grid-keys, reloadGossip: true, files: grid-files }

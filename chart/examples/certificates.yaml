# Mutual TLS with certificates of cert-manager, which are renewed without a restart.
config:
  kafka: { brokers: "kafka:9092" }
  store: { url: s3://features/grid }
secrets: { store: bucket, tls: grid-certificate }
extraObjects:
  - apiVersion: cert-manager.io/v1
    kind: Certificate
    metadata: { name: grid }
    spec:
      secretName: grid-certificate
      # With `access`, Feast's clients check the second name, by which they call the Service.
      dnsNames: [featuregrid, "{{ .Release.Name }}-featuregrid.{{ .Release.Namespace }}"]
      usages: [server auth, client auth]
      issuerRef: { name: internal, kind: ClusterIssuer }

# Connections of sinks and tables. The Secret `grid-connections` has the keys CACHE__PASSWORD and PAGER__URL.
config:
  kafka: { brokers: kafka:9092 }
  store: { url: s3://features }
  connections:
    scorer: { url: "http://fraud-model:8501" }
    exports: { url: "s3://data/exports" }
    cache: { url: "redis://redis:6379" }
secrets: { store: bucket, connections: grid-connections }

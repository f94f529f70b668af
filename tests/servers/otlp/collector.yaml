# What the collector for tests is built of, by OpenTelemetry's own builder: it takes spans over gRPC and prints them.
dist: { name: collector, module: collector, description: Prints spans, version: "1" }
receivers: [{ gomod: go.opentelemetry.io/collector/receiver/otlpreceiver v0.150.0 }]
exporters: [{ gomod: go.opentelemetry.io/collector/exporter/debugexporter v0.150.0 }]
providers: [{ gomod: go.opentelemetry.io/collector/confmap/provider/yamlprovider v1.56.0 }]
conf_resolver: { default_uri_scheme: yaml }

# Measurements per sensor over the last minute and the last hour. The definitions of `featuregrid demo iot`;
# `featuregrid produce sensors` fills their topic.
version: 2
project: plant
entities:
  sensor: { join_keys: [sensor_id] }
sources:
  readings:
    kafka: { topic: raw_readings }
    format: json
    fields:
      sensor_id: sensor_id
      temperature: { path: temperature, type: decimal(2) }
      humidity: { path: humidity, type: decimal(1) }
    event_timestamp: timestamp
    allowed_lateness: 1m
feature_views:
  sensor_health:
    entity: sensor
    source: readings
    features:
      readings: { count: true, windows: [1m, 1h, 24h] }
      temperature_mean: { mean: temperature, windows: [1m, 1h, 24h] }
      temperature_min: { min: temperature, windows: [1m, 1h, 24h] }
      temperature_max: { max: temperature, windows: [1m, 1h, 24h] }
      humidity_mean: { mean: humidity, windows: [1h] }
      hot: { count: true, where: temperature > 32, windows: [1h, 24h] }
    derived:
      temperature_range_1h: temperature_max_1h - temperature_min_1h
      warming: temperature_mean_1m - temperature_mean_1h
      hot_share_24h: hot_24h / readings_24h
feature_services:
  maintenance_v1: [sensor_health:temperature_range_1h, sensor_health:warming, sensor_health:hot_share_24h]

apiVersion: v2
name: featuregrid
description: A real-time feature store that computes windowed features from Kafka and serves them
type: application
version: 0.4.0
appVersion: 0.4.0
# The pods use fields that exist since 1.30. Older versions are not tested.
kubeVersion: ">=1.30.0-0"

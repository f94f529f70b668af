{{- $name := include "featuregrid.name" . }}
# For clients. Every node answers reads of all keys. The Rust client finds the owner of a key by itself.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels: {{- include "featuregrid.labels" . | nindent 4 }}
  {{- with .Values.service.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  selector: {{- include "featuregrid.selector" . | nindent 4 }}
  ports:
    - { name: grpc, port: 7450, targetPort: grpc, appProtocol: {{ if .Values.secrets.tls }}tls{{ else }}kubernetes.io/h2c{{ end }} }
    {{- if include "featuregrid.has_feast" . }}
    - { name: feast, port: 6566, targetPort: feast, appProtocol: http{{ if .Values.secrets.tls }}s{{ end }} }
    {{- end }}
    - { name: metrics, port: 9464, targetPort: metrics, appProtocol: {{ include "featuregrid.metrics.scheme" . }} }
---
# For nodes: one DNS name for all of them. It includes those that are not ready, because a node becomes ready only after it has found others.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-nodes
  labels: {{- include "featuregrid.labels" . | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "featuregrid.selector" . | nindent 4 }}
  ports:
    - { name: grpc, port: 7450, targetPort: grpc{{ if .Values.secrets.tls }}, appProtocol: tls{{ end }} }
    {{- if eq .Values.mode "grid" }}
    - { name: gossip, port: 7946, targetPort: gossip, protocol: UDP }
    - { name: nodes, port: 7946, targetPort: nodes }
    {{- end }}

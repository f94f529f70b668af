{{- $name := include "featuregrid.name" . }}
{{- $labels := include "featuregrid.labels" . }}
{{- with .Values.monitoring.labels }}{{ $labels = printf "%s\n%s" $labels (toYaml .) }}{{ end }}
{{- if has .Values.monitoring.scrape (list "podMonitor" "serviceMonitor") }}
apiVersion: monitoring.coreos.com/v1
kind: {{ .Values.monitoring.scrape | title }}
metadata:
  name: {{ $name }}
  labels: {{- $labels | nindent 4 }}
spec:
  selector:
    matchLabels:
      {{- include "featuregrid.selector" . | nindent 6 }}
  {{ eq .Values.monitoring.scrape "podMonitor" | ternary "podMetricsEndpoints" "endpoints" }}:
    - port: metrics
      {{- if include "featuregrid.metrics.is_guarded" . }}
      authorization:
        credentials: { name: {{ .Values.secrets.metrics | quote }}, key: token }
      {{- with .Values.secrets.tls }}
      scheme: https
      tlsConfig:
        ca: { secret: { name: {{ . | quote }}, key: ca.crt } }
        serverName: {{ include "featuregrid.tls.name" $ | quote }}
      {{- end }}
      {{- end }}
{{- end }}
{{- if .Values.monitoring.rules }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ $name }}
  labels: {{- $labels | nindent 4 }}
spec:
  {{- $drift := print "drift) > " ((.Values.config.health | default dict).drift | default 0.25) }}
  {{- .Files.Get "files/alerts.yaml" | replace "RUNBOOK.md" .Values.monitoring.runbook | replace "drift) > 0.25" $drift | nindent 2 }}
{{- end }}
{{- if .Values.monitoring.dashboard }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-dashboard
  labels:
    {{- $labels | nindent 4 }}
    grafana_dashboard: "1"
data:
  featuregrid.json: |
    {{- .Files.Get "files/dashboard.json" | nindent 4 }}
{{- end }}

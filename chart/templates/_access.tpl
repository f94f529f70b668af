{{/* What follows from `access`. After `helm upgrade --reuse-values` of an earlier chart, that value is missing. */}}

{{/* The DNS name in the certificate of the nodes. */}}
{{- define "featuregrid.tls.name" -}}
{{ (.Values.config.tls | default dict).name | default "featuregrid" }}
{{- end }}

{{/* access.yaml. The jobs, `helm test` and commands in `kubectl exec` present the certificate of the nodes. */}}
{{/* Its grant lacks `erase`: during an upgrade, pods of a release without that role read this file too. */}}
{{- define "featuregrid.access" -}}
{{- $access := deepCopy .Values.access -}}
{{- if .Values.secrets.tls -}}
  {{- $own := dict "to" (print "certificate:" (include "featuregrid.tls.name" .)) "may" (list "read" "push" "define" "operate") -}}
  {{- $_ := set $access "grants" (append ($access.grants | default list) $own) -}}
{{- end -}}
{{ toYaml $access }}
{{- end }}

{{/* Whether Feast's port is served: "true", or empty. With TLS alone it would be a way around the certificates. */}}
{{- define "featuregrid.has_feast" -}}
{{- if or .Values.access (not .Values.secrets.tls) }}true{{ end -}}
{{- end }}

{{/* Whether /metrics needs a credential: "true", or empty. */}}
{{- define "featuregrid.metrics.is_guarded" -}}
{{- with .Values.access }}{{ if not (has "metrics" (.open | default list)) }}true{{ end }}{{ end -}}
{{- end }}

{{/* The scheme of /metrics and the probes. */}}
{{- define "featuregrid.metrics.scheme" -}}
{{- if and .Values.secrets.tls (include "featuregrid.metrics.is_guarded" .) }}https{{ else }}http{{ end -}}
{{- end }}

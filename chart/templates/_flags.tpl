{{/* Flags and environment of a node. Settings that the chart makes itself are flags: they override the configuration file. */}}

{{- define "featuregrid.flags" -}}
{{- $name := include "featuregrid.name" . -}}
{{- $kafka := .Values.config.kafka | default dict -}}
{{- $node := .Values.config.node | default dict -}}
{{- $any := .Values.ipv6 | default false | ternary "[::]" "0.0.0.0" -}}
- serve
- --config=/etc/featuregrid/config.yaml
- --definitions={{ include "featuregrid.definitions.path" . }}
{{- include "featuregrid.definitions.flags" . }}
- --data=/data
- --listen={{ $any }}:7450
- --feast={{ if include "featuregrid.has_feast" . }}{{ $any }}:6566{{ else }}off{{ end }}
- --metrics={{ $any }}:9464
{{- if eq .Values.mode "grid" }}
- --gossip={{ $any }}:7946
- --seeds={{ $name }}-nodes:7946
{{- /* A file of dead letters would be lost with its pod. */}}
{{- if not (hasKey $kafka "dead_letters") }}
- --dead-letters={{ $name }}-dead-letters
{{- end }}
{{- end }}
{{- /* An emptyDir is on the disk of the machine, which other pods use, too: the default, half of the free space, would be too much. */}}
{{- if and (not (include "featuregrid.is_kept" .)) (not (hasKey $node "disk_budget")) }}
- --disk-budget={{ div (trimSuffix "Gi" .Values.persistence.size | int) 2 | max 1 }}GiB
{{- end }}
{{- end }}

{{/* TLS certificates for nodes and for pods that call them: environment, mount and volume. */}}
{{- define "featuregrid.certificates" }}
{{- if .Values.secrets.tls }}
- { name: FEATUREGRID_TLS__CA, value: /etc/featuregrid-tls/ca.crt }
- { name: FEATUREGRID_TLS__CERTIFICATE, value: /etc/featuregrid-tls/tls.crt }
- { name: FEATUREGRID_TLS__KEY, value: /etc/featuregrid-tls/tls.key }
{{- with (.Values.config.tls | default dict).name }}
- { name: FEATUREGRID_TLS__NAME, value: {{ . | quote }} }
{{- end }}
{{- end }}
{{- end }}

{{- define "featuregrid.certificates.mount" }}
{{- if .Values.secrets.tls }}
- { name: tls, mountPath: /etc/featuregrid-tls, readOnly: true }
{{- end }}
{{- end }}

{{- define "featuregrid.certificates.volume" }}
{{- with .Values.secrets.tls }}
- name: tls
  secret: { secretName: {{ . | quote }} }
{{- end }}
{{- end }}

{{/* Mounts and environment of a node, and of the job that checks its settings. */}}
{{- define "featuregrid.mounts" -}}
- { name: config, mountPath: /etc/featuregrid, readOnly: true }
{{- include "featuregrid.certificates.mount" . }}
{{- include "featuregrid.definitions.mount" . }}
{{- if .Values.secrets.files }}
- { name: secret-files, mountPath: /etc/featuregrid-secrets, readOnly: true }
{{- end }}
{{- end }}

{{- define "featuregrid.environment" -}}
{{- /* extraEnv replaces a variable of the chart, because Kubernetes may refuse a name that comes twice. */ -}}
{{- $extra := .Values.extraEnv | default list }}
{{- $replaced := list }}
{{- range $extra }}{{ $replaced = append $replaced .name }}{{ end }}
{{- $own := list }}
{{- range include "featuregrid.environment.own" . | fromYamlArray }}
{{- if not (has .name $replaced) }}{{ $own = append $own . }}{{ end }}
{{- end }}
{{- concat $own $extra | toYaml }}
{{- end }}

{{- define "featuregrid.environment.own" -}}
{{- /* The loaders of tables sort there, and no other folder is writable. */ -}}
- { name: TMPDIR, value: /data }
{{- if eq .Values.mode "grid" }}
- name: FEATUREGRID_NODE__NAME
  valueFrom: { fieldRef: { fieldPath: metadata.name } }
- name: FEATUREGRID_GOSSIP__ADVERTISE
  valueFrom: { fieldRef: { fieldPath: status.podIP } }
- name: FEATUREGRID_NODE__ZONE
  {{- if .Values.zone }}
  value: {{ .Values.zone | quote }}
  {{- else }}
  valueFrom: { fieldRef: { fieldPath: "metadata.labels['topology.kubernetes.io/zone']" } }
  {{- end }}
- name: FEATUREGRID_GOSSIP__KEYS
  {{- if .Values.secrets.reloadGossip }}
  value: file:/etc/featuregrid-gossip/keys
  {{- else }}
  valueFrom: { secretKeyRef: { name: {{ include "featuregrid.gossip" . | quote }}, key: keys } }
  {{- end }}
{{- end }}
{{- if .Values.access }}
{{- /* An image without access rules refuses this setting, so it never runs unprotected. */}}
- { name: FEATUREGRID_ACCESS__FILE, value: /etc/featuregrid/access.yaml }
{{- end }}
{{- include "featuregrid.certificates" . }}
{{- with .Values.secrets.kafka }}
- name: FEATUREGRID_KAFKA__SETTINGS
  valueFrom: { secretKeyRef: { name: {{ . | quote }}, key: settings } }
{{- end }}
{{- with .Values.monitoring.traces }}
- name: OTEL_EXPORTER_OTLP_ENDPOINT
  value: {{ . | quote }}
{{- end }}
{{- end }}

{{/* Names, labels and settings that several objects share. */}}

{{- define "featuregrid.name" -}}
{{- $name := .Release.Name -}}
{{- if not (contains "featuregrid" $name) }}{{ $name = printf "%s-featuregrid" $name }}{{ end -}}
{{- /* A host name has at most 63 characters, and pods append their number. */ -}}
{{- $name | trunc 52 | trimSuffix "-" -}}
{{- end }}

{{- define "featuregrid.selector" -}}
app.kubernetes.io/name: featuregrid
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "featuregrid.labels" -}}
{{ include "featuregrid.selector" . }}
app.kubernetes.io/version: {{ include "featuregrid.label" .Chart.AppVersion }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version | include "featuregrid.label" }}
{{- end }}

{{/* A version as the value of a label. Flux appends +DIGEST to it. */}}
{{- define "featuregrid.label" -}}
{{ . | replace "+" "_" | trunc 63 | trimAll "-_." | quote }}
{{- end }}

{{/* podLabels and podAnnotations of the jobs and the test, as JSON: their own, or else those of the nodes. */}}
{{- define "featuregrid.job" -}}
{{- $job := pick .Values "podLabels" "podAnnotations" }}
{{- range $key, $own := .Values.jobs }}{{ $_ := set $job $key $own }}{{ end }}
{{- $_ := set $job "podLabels" (omit ($job.podLabels | default dict) "app.kubernetes.io/name" "app.kubernetes.io/instance") }}
{{- toJson $job }}
{{- end }}

{{- define "featuregrid.job.metadata" -}}
{{- $job := include "featuregrid.job" . | fromJson -}}
labels:
  # The network policy of every version of the chart admits this name.
  app.kubernetes.io/name: featuregrid-apply
  app.kubernetes.io/instance: {{ .Release.Name | quote }}
  {{- with $job.podLabels }}{{ toYaml . | nindent 2 }}{{ end }}
{{- with $job.podAnnotations }}
annotations: {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{- define "featuregrid.account" -}}
{{ .Values.serviceAccount.name | default (include "featuregrid.name" .) }}
{{- end }}

{{- define "featuregrid.gossip" -}}
{{ .Values.secrets.gossip | default (printf "%s-gossip" (include "featuregrid.name" .)) }}
{{- end }}

{{/* Whether nodes have persistent volumes: "true", or empty. */}}
{{- define "featuregrid.is_kept" -}}
{{- if eq (toString .Values.persistence.enabled) "auto" }}{{ if eq .Values.mode "standalone" }}true{{ end }}
{{- else if .Values.persistence.enabled }}true{{ end -}}
{{- end }}

{{/* "true", or empty. After `helm upgrade --reuse-values` of an earlier chart, the value is missing. */}}
{{- define "featuregrid.has_preflight" -}}
{{- if dig "enabled" true (.Values.preflight | default dict) }}true{{ end -}}
{{- end }}

{{/* The smallest number of nodes. */}}
{{- define "featuregrid.nodes" -}}
{{- if eq .Values.mode "standalone" }}1{{ else if .Values.autoscaling.enabled }}{{ .Values.autoscaling.min }}{{ else }}{{ .Values.replicas }}{{ end -}}
{{- end }}

{{/* Settings of every pod: no automatic token for the Kubernetes API, no root, and the machines that can run the image. */}}
{{- define "featuregrid.pod" -}}
automountServiceAccountToken: false
enableServiceLinks: false
securityContext:
  runAsNonRoot: true
  {{- if not .Values.assignedUserIds }}
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  {{- end }}
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: { type: RuntimeDefault }
{{- with .Values.image.pullSecrets }}
imagePullSecrets: {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .Values.nodeSelector }}
nodeSelector: {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .Values.tolerations }}
tolerations: {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{/* Image and restrictions of every container. */}}
{{- define "featuregrid.container" -}}
image: "{{ .Values.image.repository }}:{{ .Values.image.tag | default (replace "+" "_" .Chart.AppVersion) }}"
imagePullPolicy: {{ .Values.image.pullPolicy }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: { drop: [ALL] }
{{- end }}

{{/* The files in /etc/featuregrid. */}}
{{- define "featuregrid.files" -}}
config.yaml: |
  {{- toYaml .Values.config | nindent 2 }}
{{- if not (include "featuregrid.definitions.folder" .) }}
definitions.yaml: |
  {{- .Values.definitions | nindent 2 }}
{{- end }}
{{- if .Values.access }}
access.yaml: |
  {{- include "featuregrid.access" . | nindent 2 }}
{{- end }}
{{- end }}

{{/* Resources of a command that only calls a node. */}}
{{- define "featuregrid.small" -}}
resources: { requests: { cpu: 10m, memory: 32Mi }, limits: { memory: 128Mi } }
{{- end }}

{{- if include "featuregrid.has_preflight" . }}
{{- $name := printf "%s-preflight" (include "featuregrid.name" .) }}
{{- $files := dict $name (include "featuregrid.files" .) }}
{{- if include "featuregrid.definitions.folder" . }}
{{- $_ := set $files (print $name "-definitions") (include "featuregrid.definitions.files" .) }}
{{- end }}
# Checks the new settings, access rules and definitions with the new image, before anything changes. At a first installation no other object
# of the release exists, so the job has its own files, uses no service account, and takes every Secret as optional.
{{- range $map, $data := $files }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $map }}
  labels: {{- include "featuregrid.labels" $ | nindent 4 }}
  annotations:
    helm.sh/hook: pre-install,pre-upgrade
    helm.sh/hook-weight: "-1"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
data: {{- $data | nindent 2 }}
---
{{- end }}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}
  labels: {{- include "featuregrid.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: pre-install,pre-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  backoffLimit: 0
  # Ends a pod that never starts, for example because its image is missing.
  activeDeadlineSeconds: 600
  ttlSecondsAfterFinished: 3600
  template:
    metadata: {{- include "featuregrid.job.metadata" . | nindent 6 }}
    spec:
      restartPolicy: Never
      {{- include "featuregrid.pod" . | nindent 6 }}
      containers:
        - name: preflight
          {{- include "featuregrid.container" . | nindent 10 }}
          {{- include "featuregrid.small" . | nindent 10 }}
          args:
            - validate
            - {{ include "featuregrid.definitions.path" . }}
            {{- include "featuregrid.definitions.flags" . | nindent 12 }}
          env:
            # An earlier image would refuse the flag --preflight. It ignores the variable, and checks the definitions alone.
            - { name: FEATUREGRID_PREFLIGHT, value: "{{ include "featuregrid.name" . }}:7450" }
            - { name: FEATUREGRID_CONFIG, value: /etc/featuregrid/config.yaml }
            {{- if eq .Values.mode "grid" }}
            - { name: FEATUREGRID_GOSSIP__LISTEN, value: "0.0.0.0:7946" }
            - { name: FEATUREGRID_GOSSIP__INSECURE, value: "true" }
            {{- end }}
            {{- /* The gossip keys come as a variable: unlike a file, that may be missing. */}}
            {{- $values := deepCopy .Values }}
            {{- $_ := unset $values.secrets "reloadGossip" }}
            {{- range include "featuregrid.environment" (dict "Values" $values "Release" .Release) | fromYamlArray }}
            {{- range $kind, $reference := .valueFrom }}
            {{- if hasSuffix "KeyRef" $kind }}{{ $_ := set $reference "optional" true }}{{ end }}
            {{- end }}
            - {{ toJson . }}
            {{- end }}
          {{- with .Values.secrets.connections }}
          envFrom:
            - { prefix: FEATUREGRID_CONNECTIONS__, secretRef: { name: {{ . | quote }}, optional: true } }
          {{- end }}
          volumeMounts: {{- include "featuregrid.mounts" . | nindent 12 }}
        {{- if .Values.access }}
        # An image without access rules lacks this command, so it fails here and replaces no node.
        - name: access
          {{- include "featuregrid.container" . | nindent 10 }}
          {{- include "featuregrid.small" . | nindent 10 }}
          args: [access, check, /etc/featuregrid/access.yaml]
          volumeMounts: {{- include "featuregrid.mounts" . | nindent 12 }}
        {{- end }}
      volumes:
        - name: config
          configMap: { name: {{ $name }} }
        {{- if include "featuregrid.definitions.folder" . }}
        - name: definitions
          configMap: { name: {{ $name }}-definitions }
        {{- end }}
        {{- with .Values.secrets.tls }}
        - name: tls
          secret: { secretName: {{ . | quote }}, optional: true }
        {{- end }}
        {{- with .Values.secrets.files }}
        - name: secret-files
          secret: { secretName: {{ . | quote }}, optional: true }
        {{- end }}
{{- end }}

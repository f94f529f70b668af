{{- $job := include "featuregrid.job" . | fromJson }}
# `helm test`: all nodes respond, with equal results, under the definitions of the release.
apiVersion: v1
kind: Pod
metadata:
  name: {{ include "featuregrid.name" . }}-selftest
  labels:
    app.kubernetes.io/name: featuregrid-selftest
    app.kubernetes.io/instance: {{ .Release.Name | quote }}
    {{- with $job.podLabels }}{{ toYaml . | nindent 4 }}{{ end }}
  annotations:
    {{- with $job.podAnnotations }}{{ toYaml . | nindent 4 }}{{ end }}
    helm.sh/hook: test
    {{- /* Before 4.1, Helm deletes the pod before `--logs` has read it. */}}
    helm.sh/hook-delete-policy: before-hook-creation{{ if semverCompare ">=4.1.0-0" .Capabilities.HelmVersion.Version }},hook-succeeded{{ end }}
    helm.sh/hook-output-log-policy: hook-failed
spec:
  restartPolicy: Never
  {{- include "featuregrid.pod" . | nindent 2 }}
  containers:
    - name: selftest
      {{- include "featuregrid.container" . | nindent 6 }}
      {{- include "featuregrid.small" . | nindent 6 }}
      args:
        - selftest
        - grid
        - --address={{ include "featuregrid.name" . }}:7450
        {{- include "featuregrid.definitions.flags" . | nindent 8 }}
        {{- with .Values.selftest.source }}
        - --push={{ . }}
        {{- end }}
      env:
        - { name: FEATUREGRID_EXPECTED_DEFINITIONS, value: {{ include "featuregrid.definitions.path" . }} }
        {{- include "featuregrid.certificates" . | nindent 8 }}
      volumeMounts:
        - { name: config, mountPath: /etc/featuregrid, readOnly: true }
        {{- include "featuregrid.certificates.mount" . | nindent 8 }}
        {{- include "featuregrid.definitions.mount" . | nindent 8 }}
  volumes:
    - name: config
      configMap: { name: {{ include "featuregrid.name" . }} }
    {{- include "featuregrid.certificates.volume" . | nindent 4 }}
    {{- include "featuregrid.definitions.volume" . | nindent 4 }}

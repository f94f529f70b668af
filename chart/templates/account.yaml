{{- if not .Values.serviceAccount.name }}
# It needs no rights in Kubernetes: every account may read the keys of its tokens. It carries the role with access to the bucket.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ include "featuregrid.account" . }}
  labels: {{- include "featuregrid.labels" . | nindent 4 }}
  {{- with .Values.serviceAccount.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
automountServiceAccountToken: false
{{- end }}

{{- if .Values.networkPolicy.enabled }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "featuregrid.name" . }}
  labels: {{- include "featuregrid.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "featuregrid.selector" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    # Between nodes, all ports.
    - from:
        - podSelector:
            matchLabels: {{- include "featuregrid.selector" . | nindent 14 }}
    # The jobs that check and apply definitions, and the pod of `helm test`.
    - from:
        - podSelector:
            matchLabels: { app.kubernetes.io/instance: {{ .Release.Name | quote }} }
            matchExpressions:
              - { key: app.kubernetes.io/name, operator: In, values: [featuregrid-apply, featuregrid-selftest] }
      ports:
        - { port: grpc }
    - ports:
        - { port: grpc }
        {{- if include "featuregrid.has_feast" . }}
        - { port: feast }
        {{- end }}
      {{- with .Values.networkPolicy.clients }}
      from: {{- toYaml . | nindent 8 }}
      {{- end }}
    - ports:
        - { port: metrics }
{{- end }}

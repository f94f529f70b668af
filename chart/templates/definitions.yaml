# Running nodes do not read the changed file. This job applies it to all of them, from the same offset of each partition on. Unchanged
# definitions have no effect. Argo CD runs this hook after every sync.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "featuregrid.name" . }}-apply
  labels: {{- include "featuregrid.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: post-upgrade,post-rollback
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  # It may fail while nodes are being replaced.
  backoffLimit: 8
  # A refusal would only be repeated.
  podFailurePolicy:
    rules:
      - { action: FailJob, onExitCodes: { operator: In, values: [4] } }
  ttlSecondsAfterFinished: 3600
  template:
    metadata: {{- include "featuregrid.job.metadata" . | nindent 6 }}
    spec:
      restartPolicy: Never
      {{- include "featuregrid.pod" . | nindent 6 }}
      containers:
        - name: apply
          {{- include "featuregrid.container" . | nindent 10 }}
          {{- include "featuregrid.small" . | nindent 10 }}
          args:
            - apply
            - {{ include "featuregrid.definitions.path" . }}
            {{- include "featuregrid.definitions.flags" . | nindent 12 }}
            - --address
            - "{{ include "featuregrid.name" . }}:7450"
          env:
            # An earlier image would refuse these as flags. The first ends the job when a backfill has begun.
            - { name: FEATUREGRID_DETACH, value: "true" }
            - { name: FEATUREGRID_DETAILED_EXIT_CODE, value: "true" }
            {{- if .Values.secrets.tls }}
            {{- include "featuregrid.certificates" . | nindent 12 }}
            {{- end }}
          volumeMounts:
            - { name: config, mountPath: /etc/featuregrid, readOnly: true }
            {{- include "featuregrid.certificates.mount" . | nindent 12 }}
            {{- include "featuregrid.definitions.mount" . | nindent 12 }}
      volumes:
        - name: config
          configMap: { name: {{ include "featuregrid.name" . }} }
        {{- include "featuregrid.certificates.volume" . | nindent 8 }}
        {{- include "featuregrid.definitions.volume" . | nindent 8 }}

{{- include "featuregrid.refused" . }}
{{- include "featuregrid.refused.upgrade" . }}
{{- $name := include "featuregrid.name" . }}
{{- $is_kept := include "featuregrid.is_kept" . }}
{{- $reloads_gossip := and (eq .Values.mode "grid") .Values.secrets.reloadGossip }}
{{- $scheme := include "featuregrid.metrics.scheme" . }}
{{- $replicas := include "featuregrid.replicas" . }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {{- include "featuregrid.labels" . | nindent 4 }}
  {{- if .Values.autoscaling.enabled }}
  annotations: { featuregrid/replicas: {{ if $replicas }}revision{{ else }}autoscaler{{ end }} }
  {{- end }}
spec:
  {{- with $replicas }}
  replicas: {{ . }}
  {{- end }}
  serviceName: {{ $name }}-nodes
  # OrderedReady would block: the first node becomes ready only after others have started.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- include "featuregrid.selector" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "featuregrid.selector" . | nindent 8 }}
        {{- with .Values.podLabels }}{{ toYaml . | nindent 8 }}{{ end }}
      annotations:
        # Replaces the pods if the configuration changes. Changed definitions are applied to running nodes instead.
        featuregrid/config: {{ toYaml .Values.config | sha256sum }}
        {{- with .Values.access }}
        # Running nodes read changed access rules, but decide at their start which ports speak TLS.
        featuregrid/open: {{ .open | default list | sortAlpha | join "," | quote }}
        {{- end }}
        {{- if eq .Values.monitoring.scrape "annotations" }}
        prometheus.io/scrape: "true"
        prometheus.io/port: "9464"
        {{- if eq $scheme "https" }}
        prometheus.io/scheme: https
        {{- end }}
        {{- end }}
        {{- with .Values.podAnnotations }}{{ toYaml . | nindent 8 }}{{ end }}
    spec:
      serviceAccountName: {{ include "featuregrid.account" . }}
      {{- include "featuregrid.pod" . | nindent 6 }}
      # 5 s of preStop, at most 30 s to hand over ranges, and a reserve.
      terminationGracePeriodSeconds: 60
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ . }}
      {{- end }}
      topologySpreadConstraints:
        {{- range $what, $key := dict "machines" "kubernetes.io/hostname" "zones" "topology.kubernetes.io/zone" }}
        - topologyKey: {{ $key }}
          maxSkew: 1
          whenUnsatisfiable: {{ eq (get $.Values.spread $what) "required" | ternary "DoNotSchedule" "ScheduleAnyway" }}
          labelSelector:
            matchLabels: {{- include "featuregrid.selector" $ | nindent 14 }}
        {{- end }}
      {{- with .Values.initContainers }}
      initContainers: {{- toYaml . | nindent 8 }}
      {{- end }}
      containers:
        - name: featuregrid
          {{- include "featuregrid.container" . | nindent 10 }}
          args: {{- include "featuregrid.flags" . | nindent 12 }}
          env: {{- include "featuregrid.environment" . | nindent 12 }}
          {{- if or .Values.secrets.store .Values.secrets.connections }}
          envFrom:
          {{- end }}
          {{- with .Values.secrets.connections }}
            - { prefix: FEATUREGRID_CONNECTIONS__, secretRef: { name: {{ . | quote }} } }
          {{- end }}
          {{- with .Values.secrets.store }}
            - secretRef: { name: {{ . | quote }} }
          {{- end }}
          ports:
            - { name: grpc, containerPort: 7450 }
            {{- if include "featuregrid.has_feast" . }}
            - { name: feast, containerPort: 6566 }
            {{- end }}
            - { name: metrics, containerPort: 9464 }
            {{- if eq .Values.mode "grid" }}
            - { name: gossip, containerPort: 7946, protocol: UDP }
            - { name: nodes, containerPort: 7946, protocol: TCP }
            {{- end }}
          # /livez responds as soon as the process runs, so a long restore does not restart the pod.
          startupProbe:
            httpGet: { path: /livez, port: metrics, scheme: {{ upper $scheme }} }
            periodSeconds: 1
            failureThreshold: 60
          # Fails only for a stuck thread: a restart does not help if Kafka, the bucket or another node is unavailable.
          livenessProbe:
            httpGet: { path: /livez, port: metrics, scheme: {{ upper $scheme }} }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: { path: /readyz, port: metrics, scheme: {{ upper $scheme }} }
            periodSeconds: 2
            timeoutSeconds: 2
          lifecycle:
            # Keep serving until all machines have removed the pod from the Service. Then SIGTERM starts the handover of ranges.
            preStop: { sleep: { seconds: 5 } }
          resources: {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            - { name: data, mountPath: /data }
            {{- include "featuregrid.mounts" . | nindent 12 }}
            {{- if $reloads_gossip }}
            - { name: gossip-keys, mountPath: /etc/featuregrid-gossip, readOnly: true }
            {{- end }}
            {{- if .Values.access }}
            - { name: service-account, mountPath: /var/run/secrets/kubernetes.io/serviceaccount, readOnly: true }
            {{- end }}
            {{- with .Values.extraVolumeMounts }}{{ toYaml . | nindent 12 }}{{ end }}
        {{- with .Values.sidecars }}{{ toYaml . | nindent 8 }}{{ end }}
      volumes:
        - name: config
          configMap: { name: {{ $name }} }
        {{- include "featuregrid.certificates.volume" . | nindent 8 }}
        {{- include "featuregrid.definitions.volume" . | nindent 8 }}
        {{- if $reloads_gossip }}
        - name: gossip-keys
          secret: { secretName: {{ include "featuregrid.gossip" . | quote }} }
        {{- end }}
        {{- with .Values.secrets.files }}
        - name: secret-files
          secret: { secretName: {{ . | quote }} }
        {{- end }}
        {{- if .Values.access }}
        # For an issuer with `kubernetes: true`. It is there without one, too, so that adding one needs no restart.
        - name: service-account
          projected:
            sources:
              - serviceAccountToken: { path: token }
              - configMap: { name: kube-root-ca.crt, items: [{ key: ca.crt, path: ca.crt }] }
        {{- end }}
        {{- if not $is_kept }}
        - name: data
          emptyDir: { sizeLimit: {{ .Values.persistence.size }} }
        {{- end }}
        {{- with .Values.extraVolumes }}{{ toYaml . | nindent 8 }}{{ end }}
  {{- if $is_kept }}
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: {{ .Values.persistence.whenDeleted }}
    whenScaled: {{ .Values.persistence.whenScaled }}
  volumeClaimTemplates:
    - metadata: { name: data }
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.persistence.storageClass }}
        storageClassName: {{ . }}
        {{- end }}
        resources: { requests: { storage: {{ .Values.persistence.size }} } }
  {{- end }}

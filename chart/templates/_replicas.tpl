{{/*
`replicas` of the StatefulSet, or empty to leave it to the autoscaler.

A rollback applies the number that its revision has, so with autoscaling there should be none. But Kubernetes resets the field to 1 when
it disappears from a manifest. So the present number stays until the field can go: the previous revision lacked it too, or Helm applies
on the server, where another manager has taken it over. An upgrade from a chart without the annotation never relies on the latter.
*/}}
{{- define "featuregrid.replicas" -}}
{{- $name := include "featuregrid.name" . }}
{{- if not .Values.autoscaling.enabled }}
  {{- include "featuregrid.nodes" . }}
{{- else }}
  {{- with lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
    {{- $before := dig "annotations" "featuregrid/replicas" "" .metadata }}
    {{- /* Earlier charts left the field out only at an installation. */}}
    {{- if and (not $before) (eq $.Release.Revision 2) (lookup "autoscaling/v2" "HorizontalPodAutoscaler" $.Release.Namespace $name) }}
      {{- $before = "autoscaler" }}
    {{- end }}
    {{- $operations := list }}
    {{- $is_taken_over := false }}
    {{- range .metadata.managedFields }}
      {{- if hasPrefix "helm" .manager }}
        {{- $operations = append $operations .operation }}
      {{- else if hasKey (dig "fieldsV1" "f:spec" dict .) "f:replicas" }}
        {{- $is_taken_over = true }}
      {{- end }}
    {{- end }}
    {{- if not (or (eq $before "autoscaler") (and $before $is_taken_over (eq (join "," $operations) "Apply"))) }}
      {{- .spec.replicas }}
    {{- end }}
  {{- end }}
{{- end }}
{{- end }}

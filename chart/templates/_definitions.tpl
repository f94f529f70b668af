{{/*
Where pods find the definitions. `definitions` alone is a file beside the settings, which every image can read. With
`definitionFiles`, `variables` or `only`, they are a folder from a ConfigMap of their own. Pods name neither its files
nor the variables, so a change of those replaces no node.
*/}}

{{/* The folder, or empty. */}}
{{- define "featuregrid.definitions.folder" -}}
{{- if or .Values.definitionFiles .Values.variables .Values.only }}/etc/featuregrid-definitions{{ end -}}
{{- end }}

{{- define "featuregrid.definitions.path" -}}
{{ include "featuregrid.definitions.folder" . | default "/etc/featuregrid/definitions.yaml" }}
{{- end }}

{{/* The flags of every command that reads the definitions, as items of a list. */}}
{{- define "featuregrid.definitions.flags" }}
{{- with include "featuregrid.definitions.folder" . }}
- --vars={{ . }}/chart.vars.yaml
{{- end }}
{{- if .Values.only }}
- --only
{{- end }}
{{- end }}

{{/* The files of the folder. */}}
{{- define "featuregrid.definitions.files" -}}
{{- $files := dict "chart.vars.yaml" (.Values.variables | default dict | toJson) }}
{{- with .Values.definitions }}{{ $_ := set $files "definitions.yaml" . }}{{ end }}
{{- range $name, $text := .Values.definitionFiles }}
{{- if kindIs "string" $text }}{{ $_ := set $files (print $name ".yaml") $text }}{{ end }}
{{- end }}
{{- toYaml $files }}
{{- end }}

{{- define "featuregrid.definitions.mount" }}
{{- with include "featuregrid.definitions.folder" . }}
- { name: definitions, mountPath: {{ . }}, readOnly: true }
{{- end }}
{{- end }}

{{- define "featuregrid.definitions.volume" }}
{{- if include "featuregrid.definitions.folder" . }}
- name: definitions
  configMap: { name: {{ include "featuregrid.name" . }}-definitions }
{{- end }}
{{- end }}

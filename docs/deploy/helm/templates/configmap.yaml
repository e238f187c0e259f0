{{- include "liana.validate" . -}}
{{- /* cluster.join must list every storage pod, because a cluster is created if no listed pod has data. */ -}}
{{- $peers := list -}}
{{- range until (int .Values.storage.replicas) -}}
  {{- $peers = append $peers (printf "%s-storage-%d.%s:7403" (include "liana.name" $) . (include "liana.storageDomain" $)) -}}
{{- end -}}
{{- /* A cluster is created only if all listed pods have the same list. Each region lists its own pods first, so a release that names another region never creates one. */ -}}
{{- $peers = concat $peers .Values.join -}}
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "liana.metadata" (list . "") | nindent 2 }}
data:
  {{- range list "storage" "gateway" }}
  {{ . }}.yaml: |
    {{- $config := include "liana.config" (list $ .) | fromYaml }}
    {{- mergeOverwrite $config (dict "cluster" (dict "join" (join "," $peers))) | toYaml | nindent 4 }}
  {{- end }}
  {{- with .Values.schema }}
  schema.yaml: {{ toJson . }}
  {{- end }}

{{- include "liana.validate" . -}}
{{- /* cluster.join must list every storage pod, because the creation of a cluster is refused only if a listed pod has one. */ -}}
{{- $peers := list -}}
{{- range until (int .Values.storage.replicas) -}}
  {{- $peers = append $peers (printf "%s-storage-%d.%s:7403" (include "liana.name" $) . (include "liana.storageDomain" $)) -}}
{{- end -}}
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
  recover.yaml: |
    data_dir: /data/liana
    cluster: {{ pick (dig "cluster" dict (include "liana.config" (list . "gateway") | fromYaml)) "tls" | toJson }}
  {{- with .Values.schema }}
  schema.yaml: {{ toJson . }}
  {{- end }}

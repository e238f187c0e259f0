{{- include "liana.validate" . -}}
{{- /* cluster.join must list every storage pod, because the creation of a cluster is refused only if a listed pod has one. */ -}}
{{- $peers := list -}}
{{- $storage := print (include "liana.name" .) "-storage" -}}
{{- $storageNames := list $storage -}}
{{- range until (int .Values.storage.replicas) -}}
  {{- $peers = append $peers (printf "%s-%d.%s:7403" $storage . (include "liana.storageDomain" $)) -}}
  {{- $storageNames = append $storageNames (printf "%s-%d.%s" $storage . $storage) -}}
{{- end -}}
{{- $peers = concat $peers .Values.join -}}
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "liana.metadata" (list . "") | nindent 2 }}
data:
  {{- range $role, $names := dict "storage" $storageNames "gateway" (list (include "liana.name" .)) }}
  {{ $role }}.yaml: |
    {{- $config := include "liana.config" (list $ $role) | fromYaml }}
    {{- $hosts := list (dig "http" "hosts" "" $config) }}
    {{- range $names }}
      {{- $hosts = append $hosts (include "liana.dnsNames" (list $ .)) }}
    {{- end }}
    {{- $lists := dict "cluster" (dict "join" (join "," $peers)) "http" (dict "hosts" (compact $hosts | join ",")) }}
    {{- mergeOverwrite $config $lists | toYaml | nindent 4 }}
  {{- end }}
  recover.yaml: |
    data_dir: /data/liana
    cluster: {{ pick (dig "cluster" dict (include "liana.config" (list . "gateway") | fromYaml)) "tls" | toJson }}
  {{- with .Values.schema }}
  schema.yaml: {{ toJson . }}
  {{- end }}

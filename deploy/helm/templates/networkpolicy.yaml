{{- if .Values.networkPolicy.enabled -}}
{{- $pods := dict -}}
{{- range $name, $components := dict "nodes" (list "storage" "gateway") "peers" (list "storage" "gateway" "recover")
  "clients" (list "backup") -}}
  {{- $in := dict "key" "app.kubernetes.io/component" "operator" "In" "values" $components -}}
  {{- $_ := set $pods $name (dict "matchLabels" (include "liana.labels" $ | fromYaml) "matchExpressions" (list $in)) -}}
{{- end -}}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "liana.metadata" (list . "") | nindent 2 }}
spec:
  podSelector: {{ toJson $pods.nodes }}
  policyTypes: [Ingress]
  ingress:
    - ports: [{port: peer}]
      from:
        - podSelector: {{ toJson $pods.peers }}
        {{- range .Values.networkPolicy.peers }}
        - {{ toJson . }}
        {{- end }}
    - ports: [{port: grpc}, {port: http}, {port: resp}]
      {{- if or .Values.networkPolicy.clients .Values.insecure }}
      from:
        - podSelector: {{ toJson $pods.clients }}
        {{- range .Values.networkPolicy.clients }}
        - {{ toJson . }}
        {{- end }}
      {{- end }}
{{- end }}

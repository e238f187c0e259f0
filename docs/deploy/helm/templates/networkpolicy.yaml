{{- if .Values.networkPolicy.enabled -}}
{{- $roles := dict "key" "app.kubernetes.io/component" "operator" "In" "values" (list "storage" "gateway") -}}
{{- $nodes := dict "matchLabels" (include "liana.labels" . | fromYaml) "matchExpressions" (list $roles) -}}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "liana.metadata" (list . "") | nindent 2 }}
spec:
  podSelector: {{ toJson $nodes }}
  policyTypes: [Ingress]
  ingress:
    - ports: [{port: peer}]
      from:
        - podSelector: {{ toJson $nodes }}
        {{- range .Values.networkPolicy.peers }}
        - {{ toJson . }}
        {{- end }}
    - ports: [{port: grpc}, {port: http}, {port: resp}]
      {{- if or .Values.networkPolicy.clients .Values.insecure }}
      from:
        - podSelector:
            matchLabels:
              {{- include "liana.selector" (list . "backup") | nindent 14 }}
        {{- range .Values.networkPolicy.clients }}
        - {{ toJson . }}
        {{- end }}
      {{- end }}
{{- end }}

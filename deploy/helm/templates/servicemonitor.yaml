{{- $v := .Values -}}
{{- if $v.serviceMonitor.enabled -}}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
{{- $metadata := include "liana.metadata" (list . "") | fromYaml }}
metadata:
  {{- merge $metadata (dict "labels" $v.serviceMonitor.labels) | toYaml | nindent 2 }}
spec:
  # The rules in deploy/monitoring/alerts.yml expect job="liana".
  jobLabel: app.kubernetes.io/name
  selector:
    matchLabels:
      {{- include "liana.labels" . | nindent 6 }}
  endpoints:
    - port: http
      path: /metrics
      interval: {{ $v.serviceMonitor.interval }}
      {{- with $v.tls.clientSecret }}
      scheme: https
      tlsConfig:
        serverName: {{ include "liana.host" $ }}
        ca:
          secret: {name: {{ quote . }}, key: ca.crt}
      {{- end }}
      {{- if $v.serviceMonitor.keySecret.name }}
      authorization:
        credentials: {{ toJson $v.serviceMonitor.keySecret }}
      {{- end }}
{{- end }}

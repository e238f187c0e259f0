apiVersion: v1
kind: Service
metadata:
  {{- include "liana.metadata" (list . "") | nindent 2 }}
  {{- with .Values.service.annotations }}
  annotations: {{ toJson . }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  selector:
    {{- include "liana.selector" (list . "gateway") | nindent 4 }}
  ports:
    - {name: grpc, port: 7400, targetPort: grpc{{ include "liana.appProtocol" . }}}
    - {name: http, port: 7401, targetPort: http{{ include "liana.appProtocol" . }}}
    - {name: resp, port: 7402, targetPort: resp{{ include "liana.appProtocol" . }}}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "liana.metadata" (list . "-gateway") | nindent 2 }}
spec:
  {{- if not (kindIs "invalid" .Values.gateway.replicas) }}
  replicas: {{ int .Values.gateway.replicas }}
  {{- end }}
  strategy:
    rollingUpdate: {maxUnavailable: 0, maxSurge: 25%}
  selector:
    matchLabels:
      {{- include "liana.selector" (list . "gateway") | nindent 6 }}
  template:
    {{- include "liana.pod" (list . "gateway") | nindent 4 }}

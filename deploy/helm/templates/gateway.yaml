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
    - {name: grpc, port: 7400, targetPort: grpc}
    - {name: http, port: 7401, targetPort: http}
    - {name: resp, port: 7402, targetPort: resp}
---
apiVersion: v1
kind: Service
metadata:
  {{- include "liana.metadata" (list . "-gateway") | nindent 2 }}
spec:
  # This name resolves to all ready gateways, for gRPC clients that balance their own calls. It has no
  # port named http, because the ServiceMonitor would then scrape each gateway twice.
  clusterIP: None
  selector:
    {{- include "liana.selector" (list . "gateway") | nindent 4 }}
  ports:
    - {name: grpc, port: 7400, targetPort: grpc}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "liana.metadata" (list . "-gateway") | nindent 2 }}
spec:
  {{- if not (kindIs "invalid" .Values.gateway.replicas) }}
  replicas: {{ int .Values.gateway.replicas }}
  {{- end }}
  # An old gateway stops only once clients can know the new one. The DNS server and the client may each
  # keep the addresses of the headless Service for 30 seconds.
  minReadySeconds: 60
  strategy:
    rollingUpdate: {maxUnavailable: 0, maxSurge: 25%}
  selector:
    matchLabels:
      {{- include "liana.selector" (list . "gateway") | nindent 6 }}
  template:
    {{- include "liana.pod" (list . "gateway") | nindent 4 }}

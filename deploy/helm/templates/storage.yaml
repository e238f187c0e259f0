{{- include "liana.checkVolume" . -}}
{{- include "liana.checkScaleDown" . -}}
{{- include "liana.checkRestart" . -}}
apiVersion: v1
kind: Service
metadata:
  {{- include "liana.metadata" (list . "-storage") | nindent 2 }}
spec:
  # This Service gives each pod a DNS name. The pods must find each other before any pod is ready.
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    {{- include "liana.selector" (list . "storage") | nindent 4 }}
  ports:
    - {name: grpc, port: 7400, targetPort: grpc{{ include "liana.appProtocol" . }}}
    - {name: http, port: 7401, targetPort: http{{ include "liana.appProtocol" . }}}
    - {name: peer, port: 7403, targetPort: peer}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "liana.metadata" (list . "-storage") | nindent 2 }}
spec:
  serviceName: {{ include "liana.name" . }}-storage
  replicas: {{ int .Values.storage.replicas }}
  # No pod is ready without a quorum, so the pods must start together. Updates still replace one
  # pod at a time.
  podManagementPolicy: Parallel
  updateStrategy: {type: {{ .Values.storage.updateStrategy }}}
  minReadySeconds: 10
  selector:
    matchLabels:
      {{- include "liana.selector" (list . "storage") | nindent 6 }}
  template:
    {{- include "liana.pod" (list . "storage") | nindent 4 }}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.volume.storageClassName }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: {storage: {{ quote .Values.storage.volume.size }}}

{{- /* A shard with three replicas loses its quorum if two storage pods are unavailable. */ -}}
{{- range list "storage" "gateway" }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "liana.metadata" (list $ (print "-" .)) | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      {{- include "liana.selector" (list $ .) | nindent 6 }}
{{- end }}

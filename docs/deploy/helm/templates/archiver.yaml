{{- $v := .Values -}}
{{- if $v.backup.archive.enabled -}}
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "liana.metadata" (list . "-archiver") | nindent 2 }}
spec:
  # A second archiver would store every change twice.
  replicas: 1
  strategy: {type: Recreate}
  selector:
    matchLabels:
      {{- include "liana.selector" (list . "archiver") | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "liana.selector" (list . "archiver") | nindent 8 }}
    spec:
      {{- include "liana.podSettings" (list . $v.backup) | nindent 6 }}
      containers:
        - name: archive
          args:
            - backup
            - archive
            - {{ quote $v.backup.location }}
            {{- if not $v.tls.clientSecret }}
            - --insecure
            {{- end }}
          resources: {{ toJson $v.backup.archive.resources }}
          {{- include "liana.backupContainer" . | nindent 10 }}
      volumes:
        {{- include "liana.backupVolumes" . | nindent 8 }}
{{- end }}

{{- $v := .Values -}}
{{- if $v.backup.enabled -}}
apiVersion: batch/v1
kind: CronJob
metadata:
  {{- include "liana.metadata" (list . "-backup") | nindent 2 }}
spec:
  schedule: {{ quote $v.backup.schedule }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      activeDeadlineSeconds: {{ int $v.backup.activeDeadlineSeconds }}
      template:
        metadata:
          labels:
            {{- include "liana.selector" (list . "backup") | nindent 12 }}
        spec:
          {{- include "liana.podSettings" (list . $v.backup) | nindent 10 }}
          restartPolicy: Never
          # The image has no shell. The init container ensures that only a successful backup is
          # followed by a prune.
          initContainers:
            - name: create
              args:
                - backup
                - create
                - {{ quote $v.backup.location }}
                {{- if not $v.tls.clientSecret }}
                - --insecure
                {{- end }}
              resources: {{ toJson $v.backup.resources }}
              {{- include "liana.backupContainer" . | nindent 14 }}
          containers:
            - name: prune
              args: [backup, prune, {{ quote $v.backup.location }}, --keep={{ int $v.backup.keep }}]
              resources: {{ toJson $v.backup.resources }}
              {{- include "liana.backupContainer" . | nindent 14 }}
          volumes:
            {{- include "liana.backupVolumes" . | nindent 12 }}
{{- end }}

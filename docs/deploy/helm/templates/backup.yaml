{{- define "liana.backupContainer" -}}
{{- $v := .Values -}}
{{ include "liana.containerSettings" . }}
command: [/bin/liana]
env:
  - {name: LIANA_ADDR, value: "{{ include "liana.host" . }}:7400"}
  - {name: TMPDIR, value: /scratch}
  {{- if $v.tls.clientSecret }}
  - {name: LIANA_CA, value: /etc/liana/client-tls/ca.crt}
  {{- end }}
  {{- if $v.auth.adminKeySecret.name }}
  - {name: LIANA_KEY_FILE, value: /etc/liana/admin-key/key}
  {{- end }}
  {{- with $v.backup.endpoint }}
  - {name: AWS_ENDPOINT_URL_S3, value: {{ quote . }}}
  {{- end }}
  {{- with $v.backup.region }}
  - {name: AWS_REGION, value: {{ quote . }}}
  {{- end }}
  {{- range $v.backup.env }}
  - {{ toJson . }}
  {{- end }}
{{- with $v.backup.credentialsSecret }}
envFrom:
  - secretRef: {name: {{ quote . }}}
{{- end }}
resources: {{ toJson $v.backup.resources }}
volumeMounts:
  - {name: scratch, mountPath: /scratch}
  {{- if $v.tls.clientSecret }}
  - {name: client-tls, mountPath: /etc/liana/client-tls, readOnly: true}
  {{- end }}
  {{- if $v.auth.adminKeySecret.name }}
  - {name: admin-key, mountPath: /etc/liana/admin-key, readOnly: true}
  {{- end }}
  {{- include "liana.secretMounts" $v.backup.secretMounts | indent 2 }}
{{- end }}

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
              {{- include "liana.backupContainer" . | nindent 14 }}
          containers:
            - name: prune
              args: [backup, prune, {{ quote $v.backup.location }}, --keep={{ int $v.backup.keep }}]
              {{- include "liana.backupContainer" . | nindent 14 }}
          volumes:
            - {name: scratch, emptyDir: {}}
            {{- with $v.tls.clientSecret }}
            {{- include "liana.keyVolume" (list "client-tls" . "ca.crt" "ca.crt") | nindent 12 }}
            {{- end }}
            {{- with $v.auth.adminKeySecret.name }}
            {{- include "liana.keyVolume" (list "admin-key" . $v.auth.adminKeySecret.key "key") | nindent 12 }}
            {{- end }}
            {{- include "liana.secretVolumes" $v.backup.secretMounts | indent 12 }}
{{- end }}

{{/* The CronJob and the archiver share these templates. */}}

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

{{- define "liana.backupVolumes" -}}
{{- $v := .Values -}}
- {name: scratch, emptyDir: {}}
{{- with $v.tls.clientSecret }}
{{- include "liana.keyVolume" (list "client-tls" . "ca.crt" "ca.crt") | nindent 0 }}
{{- end }}
{{- with $v.auth.adminKeySecret.name }}
{{- include "liana.keyVolume" (list "admin-key" . $v.auth.adminKeySecret.key "key") | nindent 0 }}
{{- end }}
{{- include "liana.secretVolumes" $v.backup.secretMounts }}
{{- end }}

{{- $v := .Values -}}
{{- if $v.backup.enabled -}}
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "liana.metadata" (list . "-backup") | nindent 2 }}
spec:
  # A second service would store every change twice.
  replicas: 1
  strategy: {type: Recreate}
  selector:
    matchLabels:
      {{- include "liana.selector" (list . "backup") | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "liana.selector" (list . "backup") | nindent 8 }}
    spec:
      {{- include "liana.podSettings" (list . $v.backup) | nindent 6 }}
      containers:
        - name: backup
          {{- include "liana.containerSettings" . | nindent 10 }}
          command: [/bin/liana, backup, run]
          args:
            - {{ quote $v.backup.location }}
            - --backup-interval={{ $v.backup.interval }}
            - --retain={{ $v.backup.retain }}
            - --max-changes={{ int64 $v.backup.maxChanges }}
            {{- if not $v.tls.clientSecret }}
            - --insecure
            {{- end }}
          resources: {{ toJson $v.backup.resources }}
          env:
            - {name: LIANA_ADDR, value: "{{ include "liana.host" . }}:7400"}
            - {name: TMPDIR, value: /scratch}
            {{- if $v.tls.clientSecret }}
            - {name: LIANA_CA, value: /etc/liana/client-tls/ca.crt}
            {{- end }}
            {{- if $v.backup.keySecret.name }}
            - {name: LIANA_KEY_FILE, value: /etc/liana/api-key/key}
            {{- end }}
            {{- include "liana.bucketEnv" . | indent 12 }}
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
            {{- if $v.backup.keySecret.name }}
            - {name: api-key, mountPath: /etc/liana/api-key, readOnly: true}
            {{- end }}
            {{- include "liana.secretMounts" $v.backup.secretMounts | indent 12 }}
      volumes:
        - name: scratch
          {{- $v.backup.scratchVolume | default (dict "emptyDir" dict) | toYaml | nindent 10 }}
        {{- with $v.tls.clientSecret }}
        {{- include "liana.keyVolume" (list "client-tls" . "ca.crt" "ca.crt") | nindent 8 }}
        {{- end }}
        {{- with $v.backup.keySecret.name }}
        {{- include "liana.keyVolume" (list "api-key" . $v.backup.keySecret.key "key") | nindent 8 }}
        {{- end }}
        {{- include "liana.secretVolumes" $v.backup.secretMounts | indent 8 }}
{{- end }}

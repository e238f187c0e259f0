{{- $v := .Values -}}
{{- if $v.follower.migration -}}
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "liana.metadata" (list . "-migration") | nindent 2 }}
data:
  migration.yaml: {{ toJson $v.follower.migration }}
{{- range $source := $v.follower.sources }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  {{- include "liana.metadata" (list $ (printf "-follower-%s" $source)) | nindent 2 }}
spec:
  replicas: {{ $v.follower.replicas }}
  # Followers with different mappings must not share a consumer group.
  strategy: {type: Recreate}
  selector:
    matchLabels:
      {{- include "liana.selector" (list $ "follower") | nindent 6 }}
      liana/source: {{ quote $source }}
  template:
    metadata:
      labels:
        {{- include "liana.selector" (list $ "follower") | nindent 8 }}
        liana/source: {{ quote $source }}
      annotations:
        checksum/migration: {{ sha256sum $v.follower.migration | quote }}
    spec:
      {{- include "liana.podSettings" (list $ $v.follower) | nindent 6 }}
      containers:
        - name: follower
          args:
            - migrate
            - follow
            - /etc/liana/migration/migration.yaml
            - {{ quote $source }}
            {{- if not $v.tls.clientSecret }}
            - --insecure
            {{- end }}
            {{- range $v.follower.flags }}
            - {{ quote . }}
            {{- end }}
          resources: {{ toJson $v.follower.resources }}
          {{- include "liana.containerSettings" $ | nindent 10 }}
          command: [/bin/liana]
          env:
            - {name: LIANA_ADDR, value: "{{ include "liana.host" $ }}:7400"}
            {{- if $v.tls.clientSecret }}
            - {name: LIANA_CA, value: /etc/liana/client-tls/ca.crt}
            {{- end }}
            {{- if $v.follower.keySecret.name }}
            - {name: LIANA_KEY_FILE, value: /etc/liana/follower-key/key}
            {{- end }}
          {{- with $v.follower.credentialsSecret }}
          envFrom:
            - secretRef: {name: {{ quote . }}}
          {{- end }}
          volumeMounts:
            - {name: migration, mountPath: /etc/liana/migration, readOnly: true}
            {{- if $v.tls.clientSecret }}
            - {name: client-tls, mountPath: /etc/liana/client-tls, readOnly: true}
            {{- end }}
            {{- if $v.follower.keySecret.name }}
            - {name: follower-key, mountPath: /etc/liana/follower-key, readOnly: true}
            {{- end }}
            {{- include "liana.secretMounts" $v.follower.secretMounts | indent 12 }}
      volumes:
        - name: migration
          configMap: {name: {{ include "liana.name" $ }}-migration}
        {{- with $v.tls.clientSecret }}
        {{- include "liana.keyVolume" (list "client-tls" . "ca.crt" "ca.crt") | nindent 8 }}
        {{- end }}
        {{- with $v.follower.keySecret.name }}
        {{- include "liana.keyVolume" (list "follower-key" . $v.follower.keySecret.key "key") | nindent 8 }}
        {{- end }}
        {{- include "liana.secretVolumes" $v.follower.secretMounts | indent 8 }}
{{- end }}
{{- end }}

{{/*
liana.cliPod is the template of a pod that runs the liana command. It takes a dictionary with these keys:

  root       the root context
  component  the value of the label app.kubernetes.io/component
  args       the arguments of the command
  host       the host name of the server
  keySecret  the Secret with the API key
  settings   the backup values, or those of them that the pod needs
*/}}
{{- define "liana.cliPod" -}}
{{- $tlsSecret := .root.Values.tls.clientSecret -}}
{{- $settings := .settings -}}
metadata:
  labels:
    {{- include "liana.selector" (list .root .component) | nindent 4 }}
spec:
  {{- include "liana.podSettings" (list .root $settings) | nindent 2 }}
  restartPolicy: {{ eq .component "backup" | ternary "Always" "Never" }}
  containers:
    - name: {{ .component }}
      {{- include "liana.containerSettings" .root | nindent 6 }}
      command: [/bin/liana]
      args: {{ empty $tlsSecret | ternary (append .args "--insecure") .args | toJson }}
      resources: {{ toJson $settings.resources }}
      env:
        - {name: LIANA_ADDR, value: "{{ .host }}:7400"}
        - {name: TMPDIR, value: /scratch}
        {{- if $tlsSecret }}
        - {name: LIANA_CA, value: /etc/liana/client-tls/ca.crt}
        {{- end }}
        {{- if .keySecret.name }}
        - {name: LIANA_KEY_FILE, value: /etc/liana/api-key/key}
        {{- end }}
        {{- with $settings.endpoint }}
        - {name: AWS_ENDPOINT_URL_S3, value: {{ quote . }}}
        {{- end }}
        {{- with $settings.region }}
        - {name: AWS_REGION, value: {{ quote . }}}
        {{- end }}
        {{- range $settings.env }}
        - {{ toJson . }}
        {{- end }}
      {{- with $settings.credentialsSecret }}
      envFrom:
        - secretRef: {name: {{ quote . }}}
      {{- end }}
      volumeMounts:
        - {name: scratch, mountPath: /scratch}
        {{- if $tlsSecret }}
        - {name: client-tls, mountPath: /etc/liana/client-tls, readOnly: true}
        {{- end }}
        {{- if .keySecret.name }}
        - {name: api-key, mountPath: /etc/liana/api-key, readOnly: true}
        {{- end }}
        {{- include "liana.secretMounts" $settings.secretMounts | indent 8 }}
  volumes:
    - name: scratch
      {{- $settings.scratchVolume | default (dict "emptyDir" dict) | toYaml | nindent 6 }}
    {{- with $tlsSecret }}
    {{- include "liana.keyVolume" (list "client-tls" . "ca.crt" "ca.crt") | nindent 4 }}
    {{- end }}
    {{- if .keySecret.name }}
    {{- include "liana.keyVolume" (list "api-key" .keySecret.name .keySecret.key "key") | nindent 4 }}
    {{- end }}
    {{- include "liana.secretVolumes" $settings.secretMounts | indent 4 }}
{{- end }}

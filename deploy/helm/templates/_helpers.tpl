{{/* liana.name is the prefix of all object names. It leaves room for their suffixes. */}}
{{- define "liana.name" -}}
{{- contains "liana" .Release.Name | ternary .Release.Name (printf "%s-liana" .Release.Name) | trunc 44 | trimSuffix "-" -}}
{{- end }}

{{/* liana.host is the host name that the certificate in tls.clientSecret must contain. */}}
{{- define "liana.host" -}}
{{ include "liana.name" . }}.{{ .Release.Namespace }}.svc
{{- end }}

{{/* liana.storageDomain is the DNS domain of the storage pods. */}}
{{- define "liana.storageDomain" -}}
{{ include "liana.name" . }}-storage.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{/*
liana.dnsNames takes a list of the root context and the name of a Service or a pod within the namespace.
It returns the comma-separated names that resolve to it.
*/}}
{{- define "liana.dnsNames" -}}
{{- $qualified := printf "%s.%s" (last .) (first .).Release.Namespace -}}
{{ last . }},{{ $qualified }},{{ $qualified }}.svc,{{ $qualified }}.svc.{{ (first .).Values.clusterDomain }}
{{- end }}

{{- define "liana.labels" -}}
app.kubernetes.io/name: liana
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{/* liana.selector takes a list of the root context and a component. */}}
{{- define "liana.selector" -}}
{{ include "liana.labels" (first .) }}
app.kubernetes.io/component: {{ last . }}
{{- end }}

{{/* liana.metadata takes a list of the root context and a name suffix. */}}
{{- define "liana.metadata" -}}
{{- $root := first . -}}
name: {{ include "liana.name" $root }}{{ last . }}
namespace: {{ $root.Release.Namespace | quote }}
labels:
  {{- include "liana.labels" $root | nindent 2 }}
  app.kubernetes.io/managed-by: {{ $root.Release.Service }}
{{- end }}

{{/* liana.podSettings takes a list of the root context and the values of a component. */}}
{{- define "liana.podSettings" -}}
{{- $values := (first .).Values -}}
automountServiceAccountToken: false
enableServiceLinks: false
securityContext: {{ toJson $values.podSecurityContext }}
{{- with $values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
{{- range $key, $value := pick (last .) "nodeSelector" "tolerations" "topologySpreadConstraints" "priorityClassName" "serviceAccountName" }}
{{- if $value }}
{{ $key }}: {{ toJson $value }}
{{- end }}
{{- end }}
{{- end }}

{{- define "liana.containerSettings" -}}
image: {{ printf "%s:%s" .Values.image.repository .Values.image.tag | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
securityContext: {{ toJson .Values.securityContext }}
{{- end }}

{{/* liana.secretMounts and liana.secretVolumes take a list of Secret names. */}}
{{- define "liana.secretMounts" -}}
{{- range $i, $name := . }}
- {name: secret-{{ $i }}, mountPath: /etc/liana/secrets/{{ $name }}, readOnly: true}
{{- end }}
{{- end }}

{{- define "liana.secretVolumes" -}}
{{- range $i, $name := . }}
- name: secret-{{ $i }}
  secret: {secretName: {{ quote $name }}}
{{- end }}
{{- end }}

{{/* liana.keyVolume takes a list of a volume name, a Secret name, a key and a file name. */}}
{{- define "liana.keyVolume" -}}
- name: {{ index . 0 }}
  secret:
    secretName: {{ index . 1 | quote }}
    items: [{key: {{ index . 2 | quote }}, path: {{ index . 3 }}}]
{{- end }}

{{/* liana.appProtocol continues the map of a client port. Istio takes the names grpc and http to mean plaintext. */}}
{{- define "liana.appProtocol" -}}
{{- if .Values.tls.clientSecret }}, appProtocol: tls{{ end -}}
{{- end }}

{{/* liana.bucketEnv is the YAML list of the variables with which the liana command finds the backups. */}}
{{- define "liana.bucketEnv" -}}
{{- with .Values.backup.endpoint }}
- {name: AWS_ENDPOINT_URL_S3, value: {{ quote . }}}
{{- end }}
{{- with .Values.backup.region }}
- {name: AWS_REGION, value: {{ quote . }}}
{{- end }}
{{- with .Values.backup.addressingStyle }}
- {name: LIANA_S3_ADDRESSING_STYLE, value: {{ quote . }}}
{{- end }}
{{- end }}

{{/* liana.validate checks the rules that involve several values. */}}
{{- define "liana.validate" -}}
{{- $v := .Values -}}
{{- if not (and $v.image.repository $v.image.tag) -}}
  {{- fail "image.repository and image.tag are required; build the image with docker build, and push it to your registry" -}}
{{- end -}}
{{- if not (or $v.insecure (and $v.tls.clientSecret $v.tls.peerSecret $v.auth.adminKeySecret.name)) -}}
  {{- fail "tls.clientSecret, tls.peerSecret and auth.adminKeySecret.name are required; on a trusted network, set insecure=true instead" -}}
{{- end -}}
{{- if lt (int $v.storage.replicas) (int $v.replication) -}}
  {{- fail (printf "storage.replicas is %v but must be at least replication (%v)" $v.storage.replicas $v.replication) -}}
{{- end -}}
{{- if and $v.join (not $v.region) -}}
  {{- fail "join requires region; give the release of each region its own name, such as region=west" -}}
{{- end -}}
{{- if and $v.join $v.networkPolicy.enabled (not $v.networkPolicy.peers) -}}
  {{- fail "networkPolicy.peers is required if join is set, because the pods of the other regions must reach the peer port" -}}
{{- end -}}
{{- /* An empty pod replaces the node that has its host name. */ -}}
{{- range $v.join -}}
  {{- if contains (printf ".%s:" (include "liana.storageDomain" $)) . -}}
    {{- fail (printf "join has %s, which is a name of this release; list only other regions, and if both regions have the same pod names, change the release name, the namespace or clusterDomain" .) -}}
  {{- end -}}
{{- end -}}
{{- if and $v.redis.caSecret.name (not $v.redis.tls) -}}
  {{- fail "redis.caSecret requires redis.tls=true" -}}
{{- end -}}
{{- if and (not $v.redis.addrs) (or $v.redis.tls $v.redis.passwordSecret.name) -}}
  {{- fail "redis.addrs is required if other redis values are set" -}}
{{- end -}}
{{- if and $v.backup.enabled (not $v.backup.location) -}}
  {{- fail "backup.location is required if backup.enabled is true; use s3://BUCKET/PREFIX" -}}
{{- end -}}
{{- /* As a part of the release, the pod would outlast the recovery and keep its claim from being deleted. */ -}}
{{- if and $v.recover.pod (lookup "v1" "PersistentVolumeClaim" .Release.Namespace "") -}}
  {{- fail `recover.pod is only for helm template; see "Recover" in deploy/README.md` -}}
{{- end -}}
{{- if and $v.backup.enabled $v.auth.adminKeySecret.name (not $v.backup.keySecret.name) -}}
  {{- fail "backup.keySecret.name is required, because the backup service needs an API key with the backup role" -}}
{{- end -}}
{{- if and $v.serviceMonitor.enabled $v.auth.adminKeySecret.name (not $v.serviceMonitor.keySecret.name) -}}
  {{- fail "serviceMonitor.keySecret.name is required, because /metrics needs an API key with the metrics role" -}}
{{- end -}}
{{- end }}

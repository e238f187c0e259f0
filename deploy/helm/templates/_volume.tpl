{{/* liana.bytes converts a quantity to bytes. The API server rewrites quantities, for example 1024Gi to 1Ti. */}}
{{- define "liana.bytes" -}}
{{- $units := dict "m" 1e-3 "" 1 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "P" 1e15
  "Ki" 1024 "Mi" 1048576 "Gi" 1073741824 "Ti" 1099511627776 "Pi" 1125899906842624 -}}
{{- mulf (regexFind "^[0-9.]+" .) (get $units (regexFind "[a-zA-Z]*$" .)) | int64 -}}
{{- end }}

{{/*
liana.checkVolume explains how to change storage.volume, because Kubernetes rejects any change to the
volumeClaimTemplates of a StatefulSet. It fails before Helm has changed any other object.
*/}}
{{- define "liana.checkVolume" -}}
{{- $name := printf "%s-storage" (include "liana.name" .) -}}
{{- $want := .Values.storage.volume -}}
{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace $name -}}
  {{- $claim := (first .spec.volumeClaimTemplates).spec -}}
  {{- $size := $claim.resources.requests.storage -}}
  {{- $class := $claim.storageClassName | default "" -}}
  {{- $growth := sub (include "liana.bytes" $want.size) (include "liana.bytes" $size) -}}
  {{- $kubectl := printf "kubectl -n %s" $.Release.Namespace -}}
  {{- $orphan := printf "%s delete statefulset %s --cascade=orphan" $kubectl $name -}}
  {{- $needsNewVolumes := or (lt $growth 0) (ne $class $want.storageClassName) -}}
  {{- if and $needsNewVolumes (eq (int $.Values.replication) 1) -}}
    {{- fail "storage.volume can neither shrink nor change its class if replication is 1, because replacing a volume would lose its data; restore a backup into a new release instead" -}}
  {{- else if $needsNewVolumes -}}
    {{- fail (printf `storage.volume cannot change from size %s and class %q to size %s and class %q, because a volume can neither shrink nor change its class. Restore the values, or run this command, which stops no pod:

  %s

Then repeat the upgrade, and replace the volumes one at a time. See "Replace a volume" in deploy/README.md.` $size $class $want.size $want.storageClassName $orphan) -}}
  {{- else if gt $growth 0 -}}
    {{- fail (printf `storage.volume.size changed from %s to %s, but Kubernetes does not resize the volumes of a StatefulSet. Run these commands, which stop no pod:

  %s get pvc -l app.kubernetes.io/instance=%s,app.kubernetes.io/component=storage -o name |
    xargs %s patch -p '{"spec":{"resources":{"requests":{"storage":"%s"}}}}' &&
  %s

Then repeat the upgrade. The StorageClass must allow volume expansion. See "Enlarge the volumes" in deploy/README.md.` $size $want.size $kubectl $.Release.Name $kubectl $want.size $orphan) -}}
  {{- end -}}
{{- end -}}
{{- end }}

{{/*
The templates in this file refuse upgrades that could cost a shard its quorum. They fail before Helm has
changed any object. They check nothing under helm template, where lookup has no results.
*/}}

{{/*
liana.checkScaleDown refuses to delete a storage pod whose node is still a member of the cluster. A node
can be removed only after its drain, and then exits with a message that says so.
*/}}
{{- define "liana.checkScaleDown" -}}
{{- $prefix := printf "%s-storage-" (include "liana.name" .) -}}
{{- $replicas := int .Values.storage.replicas -}}
{{- range $pod := (lookup "v1" "Pod" .Release.Namespace "").items -}}
  {{- $podName := $pod.metadata.name -}}
  {{- $isDropped := and (regexMatch (printf "^%s[0-9]+$" $prefix) $podName) (ge (trimPrefix $prefix $podName | atoi) $replicas) -}}
  {{- $isRemoved := dig "status" "containerStatuses" list $pod | toJson | contains "the node was removed from cluster" -}}
  {{- /* Deleting a pending pod stops no replica. */ -}}
  {{- if and $isDropped (eq (dig "status" "phase" "" $pod) "Running") (not $isRemoved) -}}
    {{- fail (printf `storage.replicas cannot be lowered to %d, because the node of %s has not been removed from the cluster. Drain and remove it, wait until it has exited, and repeat the upgrade. See "Scale" in deploy/README.md.` $replicas $podName) -}}
  {{- end -}}
{{- end -}}
{{- end }}

{{/*
liana.checkRestart refuses to start a rolling restart while a storage pod is down, because Kubernetes begins
with the last pod regardless. It allows a change that restarts only that pod, such as undoing a bad setting.
*/}}
{{- define "liana.checkRestart" -}}
{{- $name := printf "%s-storage" (include "liana.name" .) -}}
{{- $checksum := include "liana.checksum" (list . "storage") -}}
{{- $set := lookup "apps/v1" "StatefulSet" .Release.Namespace $name -}}
{{- $isUnchanged := and (eq (dig "spec" "template" "metadata" "annotations" "checksum/pod" "" $set) $checksum)
  (eq (dig "spec" "updateStrategy" "type" "" $set) "RollingUpdate") -}}
{{- if and (eq .Values.storage.updateStrategy "RollingUpdate") (not $isUnchanged) -}}
  {{- $down := list -}}
  {{- $outdated := list -}}
  {{- $replicas := .Values.storage.replicas -}}
  {{- range until (min $replicas (dig "spec" "replicas" $replicas $set) | int) -}}
    {{- $podName := printf "%s-%d" $name . -}}
    {{- $pod := lookup "v1" "Pod" $.Release.Namespace $podName -}}
    {{- $isReady := false -}}
    {{- range dig "status" "conditions" list $pod -}}
      {{- $isReady = or $isReady (and (eq .type "Ready") (eq .status "True")) -}}
    {{- end -}}
    {{- $isDeleted := dig "metadata" "deletionTimestamp" "" $pod -}}
    {{- if or (not $isReady) $isDeleted -}}
      {{- $down = append $down $podName -}}
    {{- end -}}
    {{- if and $pod (not $isDeleted) (ne (dig "metadata" "annotations" "checksum/pod" "" $pod) $checksum) -}}
      {{- $outdated = append $outdated $podName -}}
    {{- end -}}
  {{- end -}}

  {{- range $podName := $outdated -}}
    {{- with without $down $podName -}}
      {{- fail (printf `this change would restart %s while other storage pods are not ready: %s. Wait until they are. If the change is their remedy, add --set storage.updateStrategy=OnDelete, which restarts no pod, and delete the pods that need it. See "Change pods that are down" in deploy/README.md. To correct a failed installation, run helm uninstall, which keeps the volumes, and install again.` $podName (join ", " .)) -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- end }}

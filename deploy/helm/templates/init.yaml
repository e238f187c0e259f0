{{- if include "liana.createsCluster" . -}}
{{- $v := .Values -}}
{{- /*
The Job is not a hook. Helm runs a pre-install hook before the pods exist, and with --wait, it runs a
post-install hook only once they are ready, which they cannot be without a cluster.

An upgrade deletes the Job, so a rollback to the first revision creates it again. The hooks below tell
the Job which of the two it is part of. After a rollback, its command only prints the help text.
*/ -}}
{{- range $hook, $isRollback := dict "pre-install" "false" "pre-rollback" "true" }}
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "liana.metadata" (list $ "-init") | nindent 2 }}
  annotations: {helm.sh/hook: {{ $hook }}}
data: {is-rollback: {{ quote $isRollback }}}
---
{{- end }}
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "liana.metadata" (list . "-init") | nindent 2 }}
spec:
  # A Job that could not finish must not create a cluster long after the installation.
  activeDeadlineSeconds: 3600
  template:
    {{- $source := dict "configMapKeyRef" (dict "name" (print (include "liana.name" .) "-init") "key" "is-rollback") }}
    {{- $settings := pick $v.gateway "nodeSelector" "tolerations" | merge (dict "resources" $v.backup.resources
      "env" (list (dict "name" "IS_ROLLBACK" "valueFrom" $source))) }}
    {{- $args := list "cluster" "init" "--timeout=10m" "--if-not-exists" "--help=$(IS_ROLLBACK)" }}
    {{- include "liana.cliPod" (dict "root" . "component" "init" "args" $args "host" (include "liana.firstPodHost" .)
      "keySecret" $v.auth.adminKeySecret "settings" $settings) | nindent 4 }}
{{- end }}

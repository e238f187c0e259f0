{{- $v := .Values -}}
{{- if $v.restore.enabled -}}
apiVersion: batch/v1
kind: Job
metadata:
  # kubectl apply rejects a generated name, so a tool that applies the chart on every sync cannot restore.
  generateName: {{ include "liana.name" . }}-restore-
  {{- omit (include "liana.metadata" (list . "") | fromYaml) "name" | toYaml | nindent 2 }}
spec:
  # The operator reads the error and decides whether to try again.
  backoffLimit: 0
  template:
    {{- $args := list "restore" $v.backup.location $v.restore.backup | compact }}
    {{- with $v.restore.toTime }}
    {{- $args = append $args (print "--to-time=" .) }}
    {{- end }}
    {{- include "liana.cliPod" (dict "root" . "component" "restore" "args" $args "host" (include "liana.firstPodHost" .)
      "keySecret" $v.auth.adminKeySecret "settings" $v.backup) | nindent 4 }}
{{- end }}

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
    {{- $args := list "backup" "run" $v.backup.location (print "--backup-interval=" $v.backup.interval)
      (print "--retain=" $v.backup.retain) (print "--max-changes=" (int64 $v.backup.maxChanges)) }}
    {{- include "liana.cliPod" (dict "root" . "component" "backup" "args" $args "host" (include "liana.host" .)
      "keySecret" $v.backup.keySecret "settings" $v.backup) | nindent 4 }}
{{- end }}

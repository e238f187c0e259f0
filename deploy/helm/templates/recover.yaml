{{- $v := .Values -}}
{{- with $v.recover.pod -}}
apiVersion: v1
kind: Pod
metadata:
  name: {{ include "liana.name" $ }}-recover
  namespace: {{ quote $.Release.Namespace }}
  labels:
    {{- include "liana.selector" (list $ "recover") | nindent 4 }}
spec:
  {{- include "liana.podSettings" (list $ (pick $v.storage "nodeSelector" "tolerations")) | nindent 2 }}
  # Two pods can share the volume only on one Kubernetes node. The lock of the data directory keeps
  # lianad recover and the storage pod from using it at the same time.
  affinity:
    podAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
        - topologyKey: kubernetes.io/hostname
          labelSelector:
            matchLabels: {statefulset.kubernetes.io/pod-name: {{ quote . }}}
  containers:
    - name: recover
      {{- include "liana.containerSettings" $ | nindent 6 }}
      # The operator uses kubectl exec, because the rotation of a pod's log would truncate the output. The
      # image has no sleep command, so a gateway without a cluster keeps the container running.
      command: [/bin/lianad]
      args: [start, --roles=gateway, "--join=127.0.0.1:1", --log-level=error]
      env:
        - {name: LIANA_LISTEN_HOST, value: 127.0.0.1}
      resources:
        # The storage pod has already reserved this memory on the node.
        requests: {cpu: 1m, memory: 1Mi}
        limits: {memory: {{ $v.storage.memory }}}
      volumeMounts:
        - {name: config, mountPath: /etc/liana/config, readOnly: true}
        - {name: data, mountPath: /data}
        {{- if $v.tls.peerSecret }}
        - {name: peer-tls, mountPath: /etc/liana/peer-tls, readOnly: true}
        {{- end }}
  volumes:
    - name: config
      configMap: {name: {{ include "liana.name" $ }}}
    - name: data
      persistentVolumeClaim: {claimName: data-{{ . }}}
    {{- with $v.tls.peerSecret }}
    - name: peer-tls
      secret: {secretName: {{ quote . }}}
    {{- end }}
{{- end }}

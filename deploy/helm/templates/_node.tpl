{{/* The templates in this file take a list of the root context and a role: storage or gateway. */}}

{{/* liana.config is the configuration file of a role, without the settings that list the storage pods. */}}
{{- define "liana.config" -}}
{{- $root := first . -}}
{{- $role := last . -}}
{{- $v := $root.Values -}}
{{- $config := mergeOverwrite (deepCopy $v.config) (deepCopy (get $v $role).config) -}}

{{- $managed := dict
  "data_dir" "storage.volume" "memory" "storage.memory or gateway.memory" "shards" "shards" "schema" "schema"
  "insecure" "insecure" "tls" "tls.clientSecret" "auth.admin_key_file" "auth.adminKeySecret"
  "grpc_addr" "" "http_addr" "" "resp_addr" "" "peer_addr" "" "cluster.join" "join" "cluster.roles" ""
  "cluster.await_init" "" "cluster.region" "region" "cluster.zone" "" "cluster.require_zone" "requireZones"
  "cluster.replication" "replication" "cluster.tls" "tls.peerSecret" "redis.addrs" "redis.addrs" -}}
{{- range $key, $replacement := $managed -}}
  {{- $path := splitList "." $key -}}
  {{- if hasKey (eq (len $path) 1 | ternary $config (get $config (first $path) | default dict)) (last $path) -}}
    {{- fail (printf "config.%s is set by the chart; remove it%s" $key (empty $replacement | ternary "" (printf " and use the value %s" $replacement))) -}}
  {{- end -}}
{{- end -}}

{{- $own := dict "insecure" $v.insecure -}}
{{- if $v.tls.clientSecret -}}
  {{- $_ := set $own "tls" (dict "cert" "/etc/liana/client-tls/tls.crt" "key" "/etc/liana/client-tls/tls.key") -}}
{{- end -}}
{{- if $v.tls.peerSecret -}}
  {{- $files := dict "cert" "/etc/liana/peer-tls/tls.crt" "key" "/etc/liana/peer-tls/tls.key" "ca" "/etc/liana/peer-tls/ca.crt" -}}
  {{- $_ := set $own "cluster" (dict "tls" $files) -}}
{{- end -}}
{{- if $v.auth.adminKeySecret.name -}}
  {{- $_ := set $own "auth" (dict "admin_key_file" "/etc/liana/admin-key/key") -}}
{{- end -}}
{{- with $v.redis.addrs -}}
  {{- $redis := dict "addrs" (join "," .) -}}
  {{- if $v.redis.passwordSecret.name -}}
    {{- $_ := set $redis "password_file" "/etc/liana/redis-password/password" -}}
  {{- end -}}
  {{- if $v.redis.caSecret.name -}}
    {{- $_ := set $redis "tls" (dict "enabled" true "ca" "/etc/liana/redis-ca/ca.crt") -}}
  {{- else if $v.redis.tls -}}
    {{- $_ := set $redis "tls" (dict "enabled" true) -}}
  {{- end -}}
  {{- $_ := set $own "redis" $redis -}}
{{- end -}}
{{- if and $v.schema (eq $role "storage") -}}
  {{- $_ := set $own "schema" "/etc/liana/config/schema.yaml" -}}
{{- end -}}
{{- if and $v.requireZones (eq $role "storage") -}}
  {{- $own = merge $own (dict "cluster" (dict "require_zone" true)) -}}
{{- end -}}
{{- with $v.region -}}
  {{- $own = merge $own (dict "cluster" (dict "region" .)) -}}
{{- end -}}
{{- mergeOverwrite $config $own | toYaml -}}
{{- end }}

{{/* liana.memoryBudget is the value of --memory. */}}
{{- define "liana.memoryBudget" -}}
{{- $node := get (first .).Values (last .) -}}
{{- $limit := mul (regexFind "^[0-9]+" $node.memory) (hasSuffix "Gi" $node.memory | ternary 1024 1) -}}
{{- $budget := div (mul $limit $node.memoryPercent) 100 -}}
{{- if lt $budget 256 -}}
  {{- fail (printf "%s.memory and memoryPercent leave %d MiB for lianad, which needs at least 256 MiB; raise one of them" (last .) $budget) -}}
{{- end -}}
{{ $budget }}MiB
{{- end }}

{{/* liana.spread is the JSON list of a role's topology spread constraints. */}}
{{- define "liana.spread" -}}
{{- $v := (first .).Values -}}
{{- $zone := dict "topologyKey" "topology.kubernetes.io/zone" "maxSkew" 1 "whenUnsatisfiable" "ScheduleAnyway"
  "labelSelector" (dict "matchLabels" (include "liana.selector" . | fromYaml)) -}}
{{- /* Gateways must be able to move to the remaining zones during an outage. */ -}}
{{- if and $v.requireZones (eq (last .) "storage") -}}
  {{- /* minDomains is not set, because it would keep the pods of healthy zones from restarting once a failed zone's nodes are gone. */ -}}
  {{- $_ := set $zone "whenUnsatisfiable" "DoNotSchedule" -}}
  {{- $_ := set $zone "nodeTaintsPolicy" "Honor" -}}
{{- end -}}
{{- $given := (get $v (last .)).topologySpreadConstraints | default list -}}
{{- $all := append $given $zone -}}
{{- range $given -}}
  {{- if eq .topologyKey $zone.topologyKey -}}
    {{- $all = $given -}}
  {{- end -}}
{{- end -}}
{{- toJson $all -}}
{{- end }}

{{/* liana.affinity is the JSON affinity of a role. The role's value is merged into the chart's own rule. */}}
{{- define "liana.affinity" -}}
{{- $v := (first .).Values -}}
{{- $term := dict "topologyKey" "kubernetes.io/hostname"
  "labelSelector" (dict "matchLabels" (include "liana.selector" . | fromYaml)) -}}
{{- /* Gateways only prefer separate nodes, because their rollout starts a new pod before it stops an old one. */ -}}
{{- $rule := dict "preferredDuringSchedulingIgnoredDuringExecution" (list (dict "weight" 100 "podAffinityTerm" $term)) -}}
{{- if and $v.requireSeparateNodes (eq (last .) "storage") -}}
  {{- $rule = dict "requiredDuringSchedulingIgnoredDuringExecution" (list $term) -}}
{{- end -}}
{{- mergeOverwrite (dict "podAntiAffinity" $rule) (get $v (last .)).affinity | toJson -}}
{{- end }}

{{/*
liana.checksum changes if the pods of a role must restart. It omits the lists of pods, so that scaling
restarts nothing, and the schema, which only creates a cluster.
*/}}
{{- define "liana.checksum" -}}
{{- $node := get (first .).Values (last .) -}}
{{- list (include "liana.config" .) (include "liana.podSpec" . | fromYaml) $node.podLabels $node.podAnnotations | toJson | sha256sum -}}
{{- end }}

{{/* liana.pod is the pod template of a role. */}}
{{- define "liana.pod" -}}
{{- $node := get (first .).Values (last .) -}}
metadata:
  labels: {{ merge (include "liana.selector" . | fromYaml) $node.podLabels | toJson }}
  annotations: {{ merge (dict "checksum/pod" (include "liana.checksum" .)) $node.podAnnotations | toJson }}
{{ include "liana.podSpec" . }}
{{- end }}

{{- define "liana.podSpec" -}}
{{- $root := first . -}}
{{- $role := last . -}}
{{- $v := $root.Values -}}
{{- $node := get $v $role -}}
{{- $isStorage := eq $role "storage" -}}
{{- $secrets := concat $v.secretMounts $node.secretMounts | uniq -}}
{{- $scheme := empty $v.tls.clientSecret | ternary "HTTP" "HTTPS" -}}
{{- $settings := omit $node "topologySpreadConstraints" -}}
{{- $env := concat $v.env $node.env -}}
{{- $envFrom := concat $v.envFrom $node.envFrom -}}

{{- /* Operators run their commands in a storage pod, so it needs temporary files and access to the backups. */ -}}
{{- if $isStorage -}}
  {{- $env = concat (list (dict "name" "TMPDIR" "value" "/data")) (include "liana.bucketEnv" $root | fromYamlArray) $env -}}
  {{- $_ := set $settings "serviceAccountName" ($node.serviceAccountName | default $v.backup.serviceAccountName) -}}
  {{- /* The Secret is optional, because a node must be able to start without it. */ -}}
  {{- with $v.backup.credentialsSecret -}}
    {{- $envFrom = concat (list (dict "secretRef" (dict "name" . "optional" true))) $envFrom -}}
  {{- end -}}
{{- end -}}

{{- /* Server-side apply rejects a repeated variable, so only the last one of each name is kept. */ -}}
{{- $lastIndex := dict -}}
{{- range $i, $variable := $env -}}
  {{- $_ := set $lastIndex $variable.name $i -}}
{{- end -}}
spec:
  {{- include "liana.podSettings" (list $root $settings) | nindent 2 }}
  topologySpreadConstraints: {{ include "liana.spread" . }}
  terminationGracePeriodSeconds: 60
  affinity: {{ include "liana.affinity" . }}
  containers:
    - name: lianad
      {{- include "liana.containerSettings" $root | nindent 6 }}
      command: [/bin/lianad]
      args:
        - start
        - --config=/etc/liana/config/{{ $role }}.yaml
        - --roles={{ $role }}
        - --zone=$(POD_ZONE)
        - --memory={{ include "liana.memoryBudget" . }}
        - --grpc-addr=:7400
        - --http-addr=:7401
        - --resp-addr=:7402
        {{- if $isStorage }}
        - --peer-addr=$(POD_NAME).{{ include "liana.storageDomain" $root }}:7403
        - --data-dir=/data/liana
        - --await-init
        - --replication={{ int $v.replication }}
        - --shards={{ int $v.shards }}
        {{- else }}
        - --peer-addr=[$(POD_IP)]:7403
        {{- end }}
      env:
        - name: POD_NAME
          valueFrom:
            fieldRef: {fieldPath: metadata.name}
        - name: POD_IP
          valueFrom:
            fieldRef: {fieldPath: status.podIP}
        - name: POD_ZONE
          valueFrom:
            fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}
        {{- /* The LIANA variables configure the CLI for kubectl exec. */}}
        - {name: LIANA_ADDR, value: "localhost:7400"}
        {{- if $v.tls.clientSecret }}
        - {name: LIANA_CA, value: /etc/liana/client-tls/ca.crt}
        {{- end }}
        {{- if $v.auth.adminKeySecret.name }}
        - {name: LIANA_KEY_FILE, value: /etc/liana/admin-key/key}
        {{- end }}
        {{- range $i, $variable := $env }}
        {{- if eq $i (get $lastIndex $variable.name) }}
        - {{ toJson $variable }}
        {{- end }}
        {{- end }}
      {{- with $envFrom }}
      envFrom: {{ toJson . }}
      {{- end }}
      ports:
        - {name: grpc, containerPort: 7400}
        - {name: http, containerPort: 7401}
        - {name: resp, containerPort: 7402}
        - {name: peer, containerPort: 7403}
      {{- /* liana.checkScaleDown reads from the termination message that a node was removed. */}}
      terminationMessagePolicy: FallbackToLogsOnError
      {{- /* /healthz responds while the node waits for a cluster or replays its log, so no startup probe is needed. */}}
      livenessProbe:
        httpGet: {path: /healthz, port: http, scheme: {{ $scheme }}}
        periodSeconds: 10
        timeoutSeconds: 5
        failureThreshold: 6
      {{- /* Rollouts and evictions wait for a storage pod's readiness, so it must include the rebuild of an empty volume. */}}
      readinessProbe:
        httpGet: {path: {{ $isStorage | ternary "/readyz?caught_up" "/readyz" | quote }}, port: http, scheme: {{ $scheme }}}
        {{- /* A client leaves a hung gateway by itself, but the Service may send it back there until this probe has failed. */}}
        periodSeconds: {{ $isStorage | ternary 2 1 }}
        {{- /* With a shorter timeout or fewer than the default three failures, a brief stall could remove all gateways. */}}
        timeoutSeconds: 2
      {{- if not $isStorage }}
      {{- /* Keep serving until the Service has stopped sending new connections. */}}
      lifecycle:
        preStop:
          sleep: {seconds: 5}
      {{- end }}
      resources:
        requests: {cpu: {{ quote $node.cpu.request }}, memory: {{ $node.memory }}}
        limits:
          memory: {{ $node.memory }}
          {{- with $node.cpu.limit }}
          cpu: {{ quote . }}
          {{- end }}
      volumeMounts:
        - {name: config, mountPath: /etc/liana/config, readOnly: true}
        {{- if $isStorage }}
        - {name: data, mountPath: /data}
        {{- end }}
        {{- range $name, $secret := dict "client-tls" $v.tls.clientSecret "peer-tls" $v.tls.peerSecret
          "admin-key" $v.auth.adminKeySecret.name "redis-password" $v.redis.passwordSecret.name "redis-ca" $v.redis.caSecret.name }}
        {{- if $secret }}
        - {name: {{ $name }}, mountPath: /etc/liana/{{ $name }}, readOnly: true}
        {{- end }}
        {{- end }}
        {{- include "liana.secretMounts" $secrets | indent 8 }}
  volumes:
    - name: config
      configMap: {name: {{ include "liana.name" $root }}}
    {{- with $v.tls.clientSecret }}
    - name: client-tls
      secret: {secretName: {{ quote . }}}
    {{- end }}
    {{- with $v.tls.peerSecret }}
    - name: peer-tls
      secret: {secretName: {{ quote . }}}
    {{- end }}
    {{- with $v.auth.adminKeySecret.name }}
    {{- include "liana.keyVolume" (list "admin-key" . $v.auth.adminKeySecret.key "key") | nindent 4 }}
    {{- end }}
    {{- with $v.redis.passwordSecret.name }}
    {{- include "liana.keyVolume" (list "redis-password" . $v.redis.passwordSecret.key "password") | nindent 4 }}
    {{- end }}
    {{- with $v.redis.caSecret.name }}
    {{- include "liana.keyVolume" (list "redis-ca" . $v.redis.caSecret.key "ca.crt") | nindent 4 }}
    {{- end }}
    {{- include "liana.secretVolumes" $secrets | indent 4 }}
{{- end }}

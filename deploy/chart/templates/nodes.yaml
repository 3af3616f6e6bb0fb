{{/*
A cluster is formed only if all pods answer and none has one, so no value says whether the cluster is new. The number is not in the pods'
template, because scaling would then restart them.
*/}}
{{- define "ringfort.formation" -}}
apiVersion: v1
kind: ConfigMap
data:
  bootstrap_expect: {{ max .Values.nodes.replicas (include "ringfort.founders" . | fromJsonArray | len) | quote }}
{{- end -}}

{{- define "ringfort.nodeService" -}}
apiVersion: v1
kind: Service
spec:
  clusterIP: None
  # A node is not ready before it has found the others.
  publishNotReadyAddresses: true
  selector: {{- include "ringfort.selector" (list . "node") | nindent 4 }}
  ports:
    - {name: client, port: 7400, appProtocol: tcp}
    - {name: peer, port: 7401, appProtocol: tcp}
    - {name: health, port: 7402}
{{- end -}}

{{- define "ringfort.serviceAccount" -}}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ include "ringfort.accountName" . | quote }}
  {{- with .Values.serviceAccount.annotations }}
  annotations: {{ toJson . }}
  {{- end }}
automountServiceAccountToken: false
{{- end -}}

{{- define "ringfort.nodeVariables" -}}
{{- $name := include "ringfort.name" . -}}
{{- $address := print "$(POD_NAME)." (include "ringfort.domain" .) -}}
- {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
- {name: ZONE, valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}}
- {name: RINGFORT_NODE__ID, value: $(POD_NAME)}
# The volume itself belongs to root, so the node could not give it mode 0700.
- {name: RINGFORT_NODE__DATA_DIR, value: /data/node}
- name: RINGFORT_CLUSTER__BOOTSTRAP_EXPECT
  valueFrom: {configMapKeyRef: {name: {{ $name }}-formation, key: bootstrap_expect}}
- {name: RINGFORT_LISTEN__ADVERTISE_CLIENT, value: "{{ $address }}:7400"}
- {name: RINGFORT_LISTEN__ADVERTISE_PEER, value: "{{ $address }}:7401"}
{{- if and (.Values.redis).enabled (.Values.redis).advertise }}
- {name: RINGFORT_LISTEN__ADVERTISE_REDIS, value: {{ quote .Values.redis.advertise }}}
{{- end }}
{{- if ne .Values.tls.mode "none" }}
{{- $files := ternary (list "$(POD_NAME).pem" "$(POD_NAME).key") (list "tls.crt" "tls.key") (eq .Values.tls.mode "authority") }}
{{- range list "PEER" "CLIENT" }}
- {name: RINGFORT_SECURITY__{{ . }}_CERT, value: "/tls/{{ first $files }}"}
- {name: RINGFORT_SECURITY__{{ . }}_KEY, value: "/tls/{{ last $files }}"}
{{- end }}
{{- end }}
{{- include "ringfort.commandVariables" (list . (print $address ":7400")) | nindent 0 }}
{{- end -}}

{{- define "ringfort.statefulSet" -}}
{{- $name := include "ringfort.name" . -}}
{{- $nodes := .Values.nodes -}}
{{- $address := print "$(POD_NAME)." (include "ringfort.domain" .) -}}
{{- $hosts := include "ringfort.nodeHosts" . | fromJsonArray -}}
apiVersion: apps/v1
kind: StatefulSet
spec:
  serviceName: {{ $name }}-nodes
  replicas: {{ int $nodes.replicas }}
  # The first pod is not ready without the others.
  podManagementPolicy: Parallel
  persistentVolumeClaimRetentionPolicy: {whenDeleted: Retain, whenScaled: Retain}
  selector:
    matchLabels: {{- include "ringfort.selector" (list . "node") | nindent 6 }}
  # These cannot change, so they have no labels with a version.
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: {{ quote $nodes.storage.size }}}}
        {{- with $nodes.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
  template:
    metadata:
      labels: {{- include "ringfort.selector" (list . "node") | nindent 8 }}
      annotations:
        ringfort/config: {{ include "ringfort.nodeSettings" . | toJson }}
        kubectl.kubernetes.io/default-container: ringfort
        cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes: temporary
    spec:
      {{- include "ringfort.pod" (list . $nodes) | nindent 6 }}
      {{- with include "ringfort.accountName" . }}
      serviceAccountName: {{ quote . }}
      {{- end }}
      {{- include "ringfort.spread" (list . "node" (eq $nodes.spread "required")) | nindent 6 }}
      {{- include "ringfort.issue" (list . $nodes "$(POD_NAME)" (prepend $hosts $address)) | nindent 6 }}
      containers:
        - name: ringfort
          {{- include "ringfort.container" (list . $nodes) | nindent 10 }}
          args:
            - server
            - --config=/config/ringfort.toml
            {{- if and $nodes.zoneFromKubernetes (not (dig "node" "zone" "" $nodes.config)) }}
            - --zone=$(ZONE)
            {{- end }}
          {{- $sources := $nodes.extraEnvFrom | default list }}
          {{- with .Values.backup.credentialsSecret }}{{ $sources = prepend $sources (dict "secretRef" (dict "name" .)) }}{{ end }}
          {{- with $sources }}
          envFrom: {{ toJson . }}
          {{- end }}
          {{- include "ringfort.variables" (list (include "ringfort.nodeVariables" .) $nodes) | nindent 10 }}
          ports:
            - {name: client, containerPort: 7400}
            - {name: peer, containerPort: 7401}
            - {name: health, containerPort: 7402}
            {{- if (.Values.redis).enabled }}
            - {name: redis, containerPort: 6379}
            {{- end }}
          # Five answers give routers and caches of DNS time to find a restarted node. Older Kubernetes ignores minReadySeconds here.
          {{- include "ringfort.probes" (list "/readyz?caught_up=true" 5) | nindent 10 }}
          # A Service still sends connections for a moment after the stop has begun.
          lifecycle: {preStop: {sleep: {seconds: 3}}}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: config, mountPath: /config, readOnly: true}
            {{- include "ringfort.mounts" (list . "node") | nindent 12 }}
            {{- if .Values.mirror.secret }}
            - {name: mirror, mountPath: /mirror, readOnly: true}
            {{- end }}
            {{- if .Values.backup.keySecret }}
            - {name: backup-key, mountPath: /backup-key, readOnly: true}
            {{- end }}
            {{- include "ringfort.furtherMounts" $nodes | nindent 12 }}
      volumes:
        {{- include "ringfort.configVolume" . | nindent 8 }}
        {{- include "ringfort.volumes" (list . "node") | nindent 8 }}
        {{- with .Values.mirror.secret }}
        - {name: mirror, secret: {secretName: {{ quote . }}}}
        {{- end }}
        {{- with .Values.backup.keySecret }}
        - {name: backup-key, secret: {secretName: {{ quote . }}}}
        {{- end }}
        {{- include "ringfort.furtherVolumes" $nodes | nindent 8 }}
{{- end -}}

{{- define "ringfort.nodeBudget" -}}
apiVersion: policy/v1
kind: PodDisruptionBudget
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "ringfort.selector" (list . "node") | nindent 6 }}
{{- end -}}

{{- $replicas := int .Values.nodes.replicas }}
{{- if eq $replicas 2 }}
{{- fail "nodes.replicas: two nodes are less available than one. Choose 1, or 3 and more" }}
{{- end }}
{{- /* Old values return by accident: after a failed upgrade, or in a new installation. */}}
{{- $highest := include "ringfort.highestClaim" . | atoi }}
{{- if and $replicas (not .Values.nodes.drained) (ge $highest $replicas) }}
{{- fail (printf "nodes.replicas=%d leaves out %s-%d, which has a volume. Raise it, or drain the higher nodes and add --set nodes.drained=true. If they are removed, delete their claims" $replicas (include "ringfort.name" .) $highest) }}
{{- end }}

{{- $account := .Values.serviceAccount | default dict }}
{{- if or $account.create $account.annotations }}
{{- include "ringfort.manifest" (list . "serviceAccount" "") }}
{{- end }}
{{- include "ringfort.manifest" (list . "formation" "-formation") }}
{{- include "ringfort.manifest" (list . "nodeService" "-nodes") }}
{{- include "ringfort.manifest" (list . "statefulSet" "") }}
{{- if .Values.disruptionBudget.enabled }}
{{- include "ringfort.manifest" (list . "nodeBudget" "-node") }}
{{- end }}

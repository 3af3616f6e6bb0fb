{{/* What all pods have. Takes the root, and the values of nodes or router. */}}
{{- define "ringfort.pod" -}}
{{- $values := (first .).Values -}}
automountServiceAccountToken: false
# The variables of a Service named ringfort would begin with RINGFORT_.
enableServiceLinks: false
terminationGracePeriodSeconds: 60
securityContext:
  {{- range $key, $value := $values.podSecurityContext }}
  {{- if not (kindIs "invalid" $value) }}
  {{ $key }}: {{ toJson $value }}
  {{- end }}
  {{- end }}
{{- with $values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
{{- with (last .).nodeSelector }}
nodeSelector: {{ toJson . }}
{{- end }}
{{- with (last .).tolerations }}
tolerations: {{ toJson . }}
{{- end }}
{{- end -}}

{{/* What all containers have. Takes the same. */}}
{{- define "ringfort.container" -}}
{{- $image := (first .).Values.image -}}
image: {{ printf "%s:%s" $image.repository ($image.tag | default (first .).Chart.AppVersion | include "ringfort.text") | quote }}
imagePullPolicy: {{ $image.pullPolicy }}
resources: {{ toJson (last .).resources }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end -}}

{{/* Takes the path that says when a pod is ready, and how often. /livez is answered during a start too, so there is no startup probe. */}}
{{- define "ringfort.probes" -}}
readinessProbe:
  httpGet: {path: {{ first . | quote }}, port: health}
  successThreshold: {{ last . }}
  periodSeconds: 2
  timeoutSeconds: 2
  failureThreshold: 5
livenessProbe:
  httpGet: {path: /livez, port: health}
  periodSeconds: 10
  timeoutSeconds: 5
  failureThreshold: 6
{{- end -}}

{{/* Takes the root, a component, and whether the spread is required. */}}
{{- define "ringfort.spread" -}}
{{- $selector := include "ringfort.selector" (initial .) | fromYaml | toJson -}}
topologySpreadConstraints:
  - topologyKey: topology.kubernetes.io/zone
    maxSkew: 1
    whenUnsatisfiable: {{ ternary "DoNotSchedule" "ScheduleAnyway" (last .) }}
    labelSelector: {matchLabels: {{ $selector }}}
affinity:
  podAntiAffinity:
    {{- $term := printf "{topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: %s}}" $selector }}
    {{- if last . }}
    requiredDuringSchedulingIgnoredDuringExecution: [{{ $term }}]
    {{- else }}
    preferredDuringSchedulingIgnoredDuringExecution: [{weight: 100, podAffinityTerm: {{ $term }}}]
    {{- end }}
{{- end -}}

{{/* The variables with which commands connect as root. Takes the root and `host:port`. */}}
{{- define "ringfort.commandVariables" -}}
{{- $root := first . -}}
- {name: RINGFORT_ENDPOINT, value: "{{ include "ringfort.scheme" $root }}://{{ last . }}"}
{{- if ne $root.Values.tls.mode "none" }}
- {name: RINGFORT_CA, value: /ca/ca.pem}
{{- end }}
{{- if $root.Values.auth.enabled }}
- {name: RINGFORT_USER, value: root}
- {name: RINGFORT_PASSWORD_FILE, value: /password/password}
{{- end }}
{{- end -}}

{{/* The `env` of a node or a router. Takes the chart's own variables as a list in YAML, and the values of nodes or router. */}}
{{- define "ringfort.variables" -}}
{{- /* Kubernetes expands $(NAME) only from earlier variables. So a further variable comes first, unless it refers to another. */ -}}
{{- $extra := dict -}}
{{- $early := list -}}
{{- $late := list -}}
{{- range (last .).extraEnv -}}
{{- $_ := set $extra .name true -}}
{{- $variable := deepCopy . -}}
{{- if not (kindIs "invalid" .value) }}{{ $_ := set $variable "value" (include "ringfort.text" .value) }}{{ end -}}
{{- if contains "$(" (toString $variable.value) }}{{ $late = append $late $variable }}{{ else }}{{ $early = append $early $variable }}{{ end -}}
{{- end -}}
env:
  {{- range $early }}
  - {{ toJson . }}
  {{- end }}
  {{- /* The root file system is read-only. A restore or an import from standard input needs temporary files. */}}
  {{- range append (first . | fromYamlArray) (dict "name" "TMPDIR" "value" "/temporary") }}
  {{- if not (hasKey $extra .name) }}
  - {{ toJson . }}
  {{- end }}
  {{- end }}
  {{- range $late }}
  - {{ toJson . }}
  {{- end }}
{{- end -}}

{{/* The names of the chart's own volumes. Each is mounted at /NAME. */}}
{{- define "ringfort.ownVolumes" -}}
authority, backup-key, ca, config, crl, data, mirror, password, temporary, tls
{{- end -}}

{{/* The last items of `volumeMounts` of a node or a router. Takes the values of nodes or router. */}}
{{- define "ringfort.furtherMounts" -}}
- {name: temporary, mountPath: /temporary}
{{- range .extraVolumeMounts }}
{{- if has (toString .mountPath | trimAll "/") (include "ringfort.ownVolumes" . | splitList ", ") }}
{{- fail (printf "extraVolumeMounts: choose another path than %s. The chart mounts its own volumes at these directories of /: %s" .mountPath (include "ringfort.ownVolumes" .)) }}
{{- end }}
- {{ toJson . }}
{{- end }}
{{- end -}}

{{/* The last items of their `volumes`. Takes the same. */}}
{{- define "ringfort.furtherVolumes" -}}
- {name: temporary, emptyDir: {}}
{{- range .extraVolumes }}
{{- if has .name (include "ringfort.ownVolumes" . | splitList ", ") }}
{{- fail (printf "extraVolumes: choose another name than %s. The chart's own volumes have these names: %s" .name (include "ringfort.ownVolumes" .)) }}
{{- end }}
- {{ toJson . }}
{{- end }}
{{- end -}}

{{/* The Secrets that a component mounts, as a map in YAML from the name of the volume to its source. Takes the root and the component. */}}
{{- define "ringfort.secretVolumes" -}}
{{- $root := first . -}}
{{- $component := last . -}}
{{- $tls := $root.Values.tls -}}
{{- if and $root.Values.auth.enabled (ne $component "router") }}
password: {secret: {secretName: {{ include "ringfort.passwordSecret" $root | quote }}}}
{{- end }}
{{- if eq $tls.mode "authority" }}
ca: {secret: {secretName: {{ include "ringfort.authoritySecret" $root | quote }}, items: [{key: tls.crt, path: ca.pem}]}}
{{- if ne $component "test" }}
tls: {emptyDir: {medium: Memory}}
{{- end }}
{{- else if ne $tls.mode "none" }}
{{- $holder := ternary "router" "node" (and $root.Values.router.enabled (ne $component "node")) }}
{{- $secret := printf "%s-%s-tls" (include "ringfort.name" $root) $holder }}
{{- if eq $tls.mode "secrets" }}
{{- $secret = required (printf "tls.mode=secrets needs tls.%sSecret" $holder) (get $tls (print $holder "Secret")) }}
{{- end }}
ca: {secret: {secretName: {{ quote $secret }}, items: [{key: ca.crt, path: ca.pem}]}}
{{- if ne $component "test" }}
tls: {secret: {secretName: {{ quote $secret }}}}
{{- end }}
{{- end }}
{{- if and $tls.crlSecret (ne $tls.mode "none") (ne $component "test") }}
crl: {secret: {secretName: {{ quote $tls.crlSecret }}}}
{{- end }}
{{- end -}}

{{/* The configuration is a part of each pod. In a ConfigMap, a wrong one would also reach the pods that an upgrade has not replaced yet. */}}
{{- define "ringfort.configVolume" -}}
- {name: config, downwardAPI: {items: [{path: ringfort.toml, fieldRef: {fieldPath: "metadata.annotations['ringfort/config']"}}]}}
{{- end -}}

{{/* Items of `volumes`. Takes the root and the component. */}}
{{- define "ringfort.volumes" -}}
{{- range $name, $source := include "ringfort.secretVolumes" . | fromYaml }}
- {{ set $source "name" $name | toJson }}
{{- end }}
{{- if and (eq (first .).Values.tls.mode "authority") (ne (last .) "test") }}
- {name: authority, secret: {secretName: {{ include "ringfort.authoritySecret" (first .) | quote }}}}
{{- end }}
{{- end -}}

{{/* Items of `volumeMounts`, without subPath: renewed files then reach the running process. Takes the same. */}}
{{- define "ringfort.mounts" -}}
{{- range $name, $_ := include "ringfort.secretVolumes" . | fromYaml }}
- {name: {{ $name }}, mountPath: /{{ $name }}, readOnly: true}
{{- end }}
{{- end -}}

{{/* The init container that issues the pod's certificate. No other sees the key of the CA. Takes the root, values, arguments, and hosts. */}}
{{- define "ringfort.issue" -}}
{{- if eq (first .).Values.tls.mode "authority" -}}
initContainers:
  - name: certificate
    {{- include "ringfort.container" (slice . 0 2) | nindent 4 }}
    args:
      - certs
      - issue
      - {{ index . 2 | quote }}
      - --dir=/tls
      - --ca-key=/authority/tls.key
      {{- range index . 3 }}
      - {{ print "--host=" . | quote }}
      {{- end }}
    env:
      - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
    volumeMounts:
      - {name: tls, mountPath: /tls}
      - {name: authority, mountPath: /tls/ca.pem, subPath: tls.crt, readOnly: true}
      - {name: authority, mountPath: /authority, readOnly: true}
{{- end -}}
{{- end -}}

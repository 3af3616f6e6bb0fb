{{/* The configuration file of the nodes. What differs between pods is in their environment. */}}
{{- define "ringfort.nodeSettings" -}}
{{- $seeds := list -}}
{{- range include "ringfort.founders" . | fromJsonArray }}{{ $seeds = append $seeds (print . ":7401") }}{{ end -}}
{{- $cluster := dict "seeds" (append $seeds (printf "dns+a://%s:7401" (include "ringfort.domain" .))) -}}
{{- $listen := dict "client" "0.0.0.0:7400" "peer" "0.0.0.0:7401" "health" "0.0.0.0:7402" -}}
{{- if (.Values.redis).enabled }}{{ $_ := set $listen "redis" "0.0.0.0:6379" }}{{ end -}}
{{- $security := include "ringfort.security" . | fromYaml -}}
{{- if .Values.auth.enabled }}{{ $_ := set $security "root_password_file" "/password/password" }}{{ end -}}
{{- $sections := dict "listen" $listen "cluster" $cluster "security" $security -}}
{{- with .Values.backup.target }}{{ $_ := set $sections "backup" (dict "target" .) }}{{ end -}}
{{- if .Values.backup.keySecret }}{{ $_ := merge $sections (dict "backup" (dict "key_file" "/backup-key/key")) }}{{ end -}}
{{- if .Values.mirror.secret }}{{ $_ := set $sections "mirror" (dict "user" .Values.mirror.user "password_file" "/mirror/password" "ca" "/mirror/ca.crt") }}{{ end -}}
{{- include "ringfort.toml" (list . $sections .Values.nodes.config) -}}
{{- end -}}

{{- define "ringfort.routerSettings" -}}
{{- $nodes := list -}}
{{- range include "ringfort.founders" . | fromJsonArray -}}
{{- $nodes = append $nodes (printf "%s://%s:7400" (include "ringfort.scheme" $) .) -}}
{{- end -}}
{{- $security := include "ringfort.security" . | fromYaml -}}
{{- if ne .Values.tls.mode "none" -}}
{{- $files := ternary (list "/tls/routers/router.pem" "/tls/routers/router.key") (list "/tls/tls.crt" "/tls/tls.key") (eq .Values.tls.mode "authority") -}}
{{- $security = merge $security (dict "peer_cert" (first $files) "peer_key" (last $files) "client_cert" (first $files) "client_key" (last $files)) -}}
{{- end -}}
{{- $listen := dict "client" "0.0.0.0:7500" "health" "0.0.0.0:7402" -}}
{{- /* The Service still sends connections for a moment after the stop has begun. */ -}}
{{- $router := dict "nodes" $nodes "stop_delay" "5s" -}}
{{- include "ringfort.toml" (list . (dict "listen" $listen "router" $router "security" $security) .Values.router.config) -}}
{{- end -}}

{{/* The part of [security] that nodes and routers share. */}}
{{- define "ringfort.security" -}}
{{- if and (eq .Values.tls.mode "none") .Values.auth.enabled -}}
{{- fail "authentication needs TLS: choose another tls.mode, or set auth.enabled=false" -}}
{{- end -}}
insecure: {{ not .Values.auth.enabled }}
{{- /* Without authentication, a browser is answered only under a known host name. */}}
{{- if and (not .Values.auth.enabled) .Values.gateway.http.enabled }}
allowed_origins:
{{- range .Values.gateway.http.hostnames }}
{{- if not (contains "*" .) }}
  - https://{{ . }}
{{- end }}
{{- end }}
{{- end }}
{{- if ne .Values.tls.mode "none" }}
health_tls: false
peer_ca: /ca/ca.pem
{{- if .Values.tls.crlSecret }}
peer_crl: /crl/ca.crl
{{- end }}
{{- end }}
{{- end -}}

{{/* Takes the root and two maps of sections, of which the second wins. Helm's toToml would write each whole number as a fraction. */}}
{{- define "ringfort.toml" -}}
{{- $kinds := (first .).Files.Get "files/settings.yaml" | fromYaml -}}
{{- include "ringfort.merge" (list (index . 1) (deepCopy (last .))) -}}
{{- range $section, $settings := index . 1 -}}
[{{ $section }}]
{{ range $key, $value := $settings -}}
{{- if not (kindIs "invalid" $value) -}}
{{ $key }} = {{ include "ringfort.tomlValue" (list (get $kinds (print $section "." $key)) $value) }}
{{ end -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{/* Takes the kind of a setting and its value. The schema says which types each kind admits. */}}
{{- define "ringfort.tomlValue" -}}
{{- $kind := first . -}}
{{- $value := last . -}}
{{- if eq $kind "number" -}}
{{ float64 $value | toJson }}
{{- else if eq $kind "name" -}}
{{ include "ringfort.text" $value | toJson }}
{{- else if and (eq $kind "textOrOff") (kindIs "bool" $value) -}}
"off"
{{- else -}}
{{ toJson $value }}
{{- end -}}
{{- end -}}

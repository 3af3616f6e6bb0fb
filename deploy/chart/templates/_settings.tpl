{{/* The configuration file of the nodes. What differs between pods is in their environment. */}}
{{- define "ringfort.nodeSettings" -}}
{{- $seeds := list -}}
{{- range include "ringfort.founders" . | fromJsonArray }}{{ $seeds = append $seeds (print . ":7401") }}{{ end -}}
{{- $cluster := dict "seeds" (append $seeds (printf "dns+a://%s:7401" (include "ringfort.domain" .))) -}}
{{- $listen := dict "client" "0.0.0.0:7400" "peer" "0.0.0.0:7401" "health" "0.0.0.0:7402" -}}
{{- $security := include "ringfort.security" . | fromYaml -}}
{{- if .Values.auth.enabled }}{{ $_ := set $security "root_password_file" "/password/password" }}{{ end -}}
{{- $sections := dict "listen" $listen "cluster" $cluster "security" $security -}}
{{- with .Values.backup.target }}{{ $_ := set $sections "backup" (dict "target" .) }}{{ end -}}
{{- if .Values.backup.keySecret }}{{ $_ := merge $sections (dict "backup" (dict "key_file" "/backup-key/key")) }}{{ end -}}
{{- if .Values.mirror.secret }}{{ $_ := set $sections "mirror" (dict "user" .Values.mirror.user "password_file" "/mirror/password" "ca" "/mirror/ca.crt") }}{{ end -}}
{{- include "ringfort.toml" (list $sections .Values.nodes.config) -}}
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
{{- include "ringfort.toml" (list (dict "listen" $listen "router" $router "security" $security) .Values.router.config) -}}
{{- end -}}

{{/* The part of [security] that nodes and routers share. */}}
{{- define "ringfort.security" -}}
{{- if and (eq .Values.tls.mode "none") .Values.auth.enabled -}}
{{- fail "authentication needs TLS: choose another tls.mode, or set auth.enabled=false" -}}
{{- end -}}
insecure: {{ not .Values.auth.enabled }}
{{- if ne .Values.tls.mode "none" }}
health_tls: false
peer_ca: /ca/ca.pem
{{- if .Values.tls.crlSecret }}
peer_crl: /crl/ca.crl
{{- end }}
{{- end }}
{{- end -}}

{{/* Takes two maps of sections, of which the second wins. Helm's toToml would write each whole number as a fraction. */}}
{{- define "ringfort.toml" -}}
{{- include "ringfort.merge" (list (first .) (deepCopy (last .))) -}}
{{- range $section, $settings := first . -}}
[{{ $section }}]
{{ range $key, $value := $settings -}}
{{ $key }} = {{ toJson $value }}
{{ end -}}
{{- end -}}
{{- end -}}

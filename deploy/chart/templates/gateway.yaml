{{/* Takes the root, a kind, and its values. */}}
{{- define "ringfort.route" -}}
{{- $root := first . -}}
{{- if not $root.Values.gateway.parentRefs }}{{ fail "a route needs gateway.parentRefs" }}{{ end -}}
apiVersion: gateway.networking.k8s.io/v1
kind: {{ index . 1 }}
spec:
  parentRefs: {{ toJson $root.Values.gateway.parentRefs }}
  {{- with (last .).hostnames }}
  hostnames: {{ toJson . }}
  {{- end }}
  rules:
    - backendRefs: [{name: {{ include "ringfort.name" $root }}, port: {{ int $root.Values.service.port }}}]
{{- end -}}

{{- define "ringfort.httpRoute" -}}
{{ include "ringfort.route" (list . "HTTPRoute" .Values.gateway.http) }}
{{- end -}}

{{- define "ringfort.grpcRoute" -}}
{{ include "ringfort.route" (list . "GRPCRoute" .Values.gateway.grpc) }}
{{- end -}}

{{/* Without it, a gateway would send plain HTTP to the Service. */}}
{{- define "ringfort.backendPolicy" -}}
{{- $name := include "ringfort.name" . -}}
{{- $created := ternary (print $name "-ca") "" (and (eq .Values.tls.mode "authority") (not .Values.tls.authoritySecret)) -}}
{{- $ca := required "with your own CA, a route needs gateway.caConfigMap" (.Values.gateway.caConfigMap | default $created) -}}
apiVersion: gateway.networking.k8s.io/v1
kind: BackendTLSPolicy
spec:
  targetRefs: [{group: "", kind: Service, name: {{ $name }}}]
  validation:
    hostname: {{ include "ringfort.host" . }}
    caCertificateRefs: [{group: "", kind: ConfigMap, name: {{ quote $ca }}}]
{{- end -}}

{{- $gateway := .Values.gateway }}
{{- if $gateway.http.enabled }}
{{- include "ringfort.manifest" (list . "httpRoute" "") }}
{{- end }}
{{- if $gateway.grpc.enabled }}
{{- include "ringfort.manifest" (list . "grpcRoute" "") }}
{{- end }}
{{- if and (or $gateway.http.enabled $gateway.grpc.enabled) (ne .Values.tls.mode "none") }}
{{- include "ringfort.manifest" (list . "backendPolicy" "") }}
{{- end }}

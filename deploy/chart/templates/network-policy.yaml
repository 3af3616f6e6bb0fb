{{- define "ringfort.networkPolicy" -}}
{{- $release := include "ringfort.selector" (list . "") | fromYaml | toJson -}}
{{- $nodes := include "ringfort.selector" (list . "node") | fromYaml | toJson -}}
{{- $own := list (dict "podSelector" (dict "matchLabels" (fromJson $release))) -}}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
spec:
  podSelector: {matchLabels: {{ $release }}}
  policyTypes: [Ingress]
  ingress:
    - ports: [{port: 7401}]
      from: [{podSelector: {matchLabels: {{ $nodes }}}}]
    - ports: [{port: 7400}, {port: 7500}{{ if (.Values.redis).enabled }}, {port: 6379}{{ end }}]
      from: {{ concat $own .Values.networkPolicy.clients | toJson }}
    {{- /* A rule with an empty `from` would admit all. */}}
    {{- with .Values.networkPolicy.monitors }}
    - ports: [{port: 7402}]
      from: {{ toJson . }}
    {{- end }}
{{- end -}}

{{- if .Values.networkPolicy.enabled }}
{{- include "ringfort.manifest" (list . "networkPolicy" "") }}
{{- end }}

{{/* Routers do not serve the Redis protocol, so this Service always leads to the nodes. */}}
{{- define "ringfort.redisService" -}}
{{- $service := .Values.redis.service | default dict -}}
apiVersion: v1
kind: Service
{{- with $service.annotations }}
metadata: {annotations: {{ toJson . }}}
{{- end }}
spec:
  type: {{ $service.type | default "ClusterIP" }}
  {{- with $service.trafficDistribution }}
  trafficDistribution: {{ . }}
  {{- end }}
  selector: {{- include "ringfort.selector" (list . "node") | nindent 4 }}
  ports:
    # With a named target, pods that do not have the listener yet get no connections.
    - {name: redis, port: {{ $service.port | default 6379 | int }}, targetPort: redis, appProtocol: tcp}
{{- end -}}

{{- /* An upgrade from an earlier chart with --reuse-values has none of the defaults under `redis`. */}}
{{- if (.Values.redis).enabled }}
{{- include "ringfort.manifest" (list . "redisService" "-redis") }}
{{- end }}

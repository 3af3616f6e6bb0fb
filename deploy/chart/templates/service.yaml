{{- define "ringfort.service" -}}
apiVersion: v1
kind: Service
{{- with .Values.service.annotations }}
metadata: {annotations: {{ toJson . }}}
{{- end }}
spec:
  type: {{ .Values.service.type }}
  {{- with .Values.service.trafficDistribution }}
  trafficDistribution: {{ . }}
  {{- end }}
  selector: {{- include "ringfort.selector" (list . (ternary "router" "node" .Values.router.enabled)) | nindent 4 }}
  ports:
    - {name: client, port: {{ int .Values.service.port }}, targetPort: client, appProtocol: {{ include "ringfort.scheme" . }}}
{{- end -}}

{{- include "ringfort.manifest" (list . "service" "") }}

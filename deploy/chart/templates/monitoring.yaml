{{/* The Service for clients may be public, so it does not have the port of the metrics. */}}
{{- define "ringfort.routerMetrics" -}}
apiVersion: v1
kind: Service
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "ringfort.selector" (list . "router") | nindent 4 }}
  ports: [{name: health, port: 7402}]
{{- end -}}

{{- define "ringfort.serviceMonitor" -}}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata: {labels: {{ toJson .Values.serviceMonitor.labels }}}
spec:
  selector:
    matchLabels: {{- include "ringfort.selector" (list . "") | nindent 6 }}
  endpoints: [{port: health, path: /metrics}]
{{- end -}}

{{- if .Values.serviceMonitor.enabled }}
{{- include "ringfort.manifest" (list . "serviceMonitor" "") }}
{{- if .Values.router.enabled }}
{{- include "ringfort.manifest" (list . "routerMetrics" "-routers") }}
{{- end }}
{{- end }}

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
  endpoints:
    - port: health
      path: /metrics
      # Alerts then name the pod, not its address.
      relabelings: [{action: replace, sourceLabels: [__meta_kubernetes_pod_name], targetLabel: instance}]
{{- end -}}

{{- define "ringfort.alerts" -}}
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata: {labels: {{ toJson .Values.alerts.labels }}}
spec: {{ .Files.Get "files/alerts.yaml" | fromYaml | toJson }}
{{- end -}}

{{- define "ringfort.dashboard" -}}
apiVersion: v1
kind: ConfigMap
metadata: {labels: {{ toJson .Values.dashboard.labels }}}
data:
  ringfort.json: {{ .Files.Get "files/dashboard.json" | toJson }}
{{- end -}}

{{- if .Values.alerts.enabled }}
{{- include "ringfort.manifest" (list . "alerts" "") }}
{{- end }}
{{- if .Values.dashboard.enabled }}
{{- include "ringfort.manifest" (list . "dashboard" "-dashboard") }}
{{- end }}

{{- if .Values.serviceMonitor.enabled }}
{{- include "ringfort.manifest" (list . "serviceMonitor" "") }}
{{- if .Values.router.enabled }}
{{- include "ringfort.manifest" (list . "routerMetrics" "-routers") }}
{{- end }}
{{- end }}

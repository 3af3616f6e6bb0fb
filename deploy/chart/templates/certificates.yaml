{{- define "ringfort.certificate" -}}
apiVersion: cert-manager.io/v1
kind: Certificate
spec:
  {{- $_ := required "tls.mode=certManager needs tls.issuerRef.name" .Values.tls.issuerRef.name }}
  issuerRef: {{ toJson .Values.tls.issuerRef }}
  privateKey: {algorithm: ECDSA, size: 256, rotationPolicy: Always}
  usages: [digital signature, server auth, client auth]
{{- end -}}

{{/* All pods mount one Secret. It names each node that there can be, so scaling needs no new certificate. */}}
{{- define "ringfort.nodeCertificate" -}}
{{- $name := include "ringfort.name" . -}}
{{- $hosts := include "ringfort.nodeHosts" . | fromJsonArray -}}
{{- range until 64 }}{{ $hosts = append $hosts (printf "%s-%d" $name .) }}{{ end -}}
{{ include "ringfort.certificate" . }}
  secretName: {{ $name }}-node-tls
  commonName: {{ $name }}-0
  dnsNames: {{ append $hosts (print "*." (include "ringfort.domain" .)) | toJson }}
{{- end -}}

{{- define "ringfort.routerCertificate" -}}
{{- $name := include "ringfort.name" . -}}
{{ include "ringfort.certificate" . }}
  secretName: {{ $name }}-router-tls
  commonName: {{ $name }}
  dnsNames: {{ include "ringfort.hosts" . }}
  uris: ["router:{{ $name }}"]
{{- end -}}

{{- if eq .Values.tls.mode "certManager" }}
{{- include "ringfort.manifest" (list . "nodeCertificate" "-node") }}
{{- if .Values.router.enabled }}
{{- include "ringfort.manifest" (list . "routerCertificate" "-router") }}
{{- end }}
{{- end }}

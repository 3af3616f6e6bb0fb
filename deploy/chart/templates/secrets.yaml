{{/*
These are created once, and then read from the cluster. They outlive the release, as its volumes do. They are immutable, so a tool that
renders without the cluster, such as Argo CD, fails instead of replacing them.
*/}}
{{- define "ringfort.keptSecret" -}}
apiVersion: v1
kind: Secret
metadata: {annotations: {helm.sh/resource-policy: keep}}
immutable: true
{{- end -}}

{{- define "ringfort.password" -}}
{{- $known := lookup "v1" "Secret" .Release.Namespace (include "ringfort.passwordSecret" .) -}}
{{ include "ringfort.keptSecret" . }}
data: {{ $known.data | default (dict "password" (randAlphaNum 32 | b64enc)) | toJson }}
{{- end -}}

{{- define "ringfort.authority" -}}
{{ include "ringfort.keptSecret" . }}
type: kubernetes.io/tls
data: {{ toJson .authority }}
{{- end -}}

{{/* For clients, which must not read the key. */}}
{{- define "ringfort.caConfig" -}}
apiVersion: v1
kind: ConfigMap
data:
  ca.crt: {{ get .authority "tls.crt" | b64dec | toJson }}
{{- end -}}

{{- if and .Values.auth.enabled (not .Values.auth.rootPasswordSecret) }}
{{- include "ringfort.manifest" (list . "password" "-root") }}
{{- end }}
{{- if eq .Values.tls.mode "authority" }}
{{- $authority := (lookup "v1" "Secret" .Release.Namespace (include "ringfort.authoritySecret" .)).data }}
{{- if not (or $authority .Values.tls.authoritySecret) }}
{{- $created := genCA (print "Ringfort CA " (randAlphaNum 8)) 3650 }}
{{- $authority = dict "tls.crt" (b64enc $created.Cert) "tls.key" (b64enc $created.Key) }}
{{- end }}
{{- $root := dict "Values" .Values "Release" .Release "Chart" .Chart "authority" $authority }}
{{- if not .Values.tls.authoritySecret }}
{{- include "ringfort.manifest" (list $root "authority" "-authority") }}
{{- end }}
{{- if $authority }}
{{- include "ringfort.manifest" (list $root "caConfig" "-ca") }}
{{- end }}
{{- end }}

{{/* A StatefulSet with a longer name cannot label its pods. */}}
{{- define "ringfort.name" -}}
{{- $name := ternary .Release.Name (print .Release.Name "-ringfort") (contains "ringfort" .Release.Name) -}}
{{- /* The name of a Service begins with a letter. */ -}}
{{- if regexMatch "^[0-9]" $name }}{{ $name = print "ringfort-" .Release.Name }}{{ end -}}
{{- if gt (len $name) 52 -}}
{{- $name = print (trunc 43 $name) "-" (sha256sum $name | trunc 8) -}}
{{- end -}}
{{- replace "." "-" $name -}}
{{- end -}}

{{/* The name of the headless Service in DNS. A node is POD.DOMAIN. */}}
{{- define "ringfort.domain" -}}
{{ include "ringfort.name" . }}-nodes.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end -}}

{{/* The full name of the Service for clients. */}}
{{- define "ringfort.host" -}}
{{ include "ringfort.name" . }}.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end -}}

{{/* All its names, as a list in JSON. */}}
{{- define "ringfort.hosts" -}}
{{- $name := include "ringfort.name" . -}}
{{- $inNamespace := print $name "." .Release.Namespace -}}
{{- concat (list $name $inNamespace (print $inNamespace ".svc") (include "ringfort.host" .)) .Values.tls.extraHosts | toJson -}}
{{- end -}}

{{/* The names of the Services that lead clients to the nodes, as a list in JSON. */}}
{{- define "ringfort.nodeHosts" -}}
{{- $hosts := ternary (list) (include "ringfort.hosts" . | fromJsonArray) .Values.router.enabled -}}
{{- if (.Values.redis).enabled -}}
{{- $name := print (include "ringfort.name" .) "-redis" -}}
{{- $inNamespace := print $name "." .Release.Namespace -}}
{{- $hosts = concat $hosts (list $name $inNamespace (print $inNamespace ".svc") (print $inNamespace ".svc." .Values.clusterDomain)) .Values.tls.extraHosts | uniq -}}
{{- end -}}
{{- toJson $hosts -}}
{{- end -}}

{{/* The highest number of a pod that has a claim, or -1. Without a cluster to ask, it is -1. */}}
{{- define "ringfort.highestClaim" -}}
{{- $prefix := printf "data-%s-" (include "ringfort.name" .) -}}
{{- $highest := -1 -}}
{{- range (lookup "v1" "PersistentVolumeClaim" .Release.Namespace "").items -}}
{{- if regexMatch (print "^" $prefix "[0-9]+$") .metadata.name -}}
{{- $highest = max $highest (trimPrefix $prefix .metadata.name | atoi) -}}
{{- end -}}
{{- end -}}
{{- $highest -}}
{{- end -}}

{{/* The names of the first three pods, as a list in JSON. Only the first, if there has never been another. */}}
{{- define "ringfort.founders" -}}
{{- $founders := list -}}
{{- $count := 3 -}}
{{- if and (eq (int .Values.nodes.replicas) 1) (lt (include "ringfort.highestClaim" . | atoi) 1) }}{{ $count = 1 }}{{ end -}}
{{- range until $count -}}
{{- $founders = append $founders (printf "%s-%d.%s" (include "ringfort.name" $) . (include "ringfort.domain" $)) -}}
{{- end -}}
{{- toJson $founders -}}
{{- end -}}

{{- define "ringfort.scheme" -}}
{{ ternary "http" "https" (eq .Values.tls.mode "none") }}
{{- end -}}

{{- define "ringfort.passwordSecret" -}}
{{ .Values.auth.rootPasswordSecret | default (print (include "ringfort.name" .) "-root") }}
{{- end -}}

{{- define "ringfort.authoritySecret" -}}
{{ .Values.tls.authoritySecret | default (print (include "ringfort.name" .) "-authority") }}
{{- end -}}

{{/* Takes the root and a component, which may be empty. Selectors cannot change, so these contain no version. */}}
{{- define "ringfort.selector" -}}
app.kubernetes.io/name: ringfort
app.kubernetes.io/instance: {{ (first .).Release.Name | quote }}
{{- with last . }}
app.kubernetes.io/component: {{ . }}
{{- end }}
{{- end -}}

{{/* The account of the nodes. It is empty for the namespace's default account. */}}
{{- define "ringfort.accountName" -}}
{{- $account := .Values.serviceAccount | default dict -}}
{{- if $account.name }}{{ $account.name }}{{ else if or $account.create $account.annotations }}{{ include "ringfort.name" . }}{{ end -}}
{{- end -}}

{{/* A value as text. Helm reads the numbers of a file as fractions, and would print 20261230 as 2.026123e+07. */}}
{{- define "ringfort.text" -}}
{{- if kindIs "string" . }}{{ . }}{{ else }}{{ toJson . }}{{ end -}}
{{- end -}}

{{/* Takes the root, the name of the container, and the arguments after the key. */}}
{{- define "ringfort.testContainer" -}}
{{- $root := first . -}}
- name: {{ index . 1 }}
  {{- include "ringfort.container" (list $root $root.Values.router) | nindent 2 }}
  args: {{ concat (list "kv" (index . 1) "_helm-test:$(POD_UID)") (last .) | toJson }}
  env:
    - {name: POD_UID, valueFrom: {fieldRef: {fieldPath: metadata.uid}}}
    {{- include "ringfort.commandVariables" (list $root (printf "%s:%d" (include "ringfort.host" $root) (int $root.Values.service.port))) | nindent 4 }}
  volumeMounts: {{- include "ringfort.mounts" (list $root "test") | default "[]" | nindent 4 }}
{{- end -}}

{{- define "ringfort.test" -}}
apiVersion: v1
kind: Pod
metadata:
  labels: {app.kubernetes.io/component: test}
  annotations: {helm.sh/hook: test, helm.sh/hook-delete-policy: before-hook-creation}
spec:
  {{- include "ringfort.pod" (list . .Values.router) | nindent 2 }}
  restartPolicy: Never
  initContainers: {{- include "ringfort.testContainer" (list . "put" (list "written and read" "--ttl=5m")) | nindent 4 }}
  containers: {{- include "ringfort.testContainer" (list . "get" list) | nindent 4 }}
  volumes: {{- include "ringfort.volumes" (list . "test") | default "[]" | nindent 4 }}
{{- end -}}

{{- include "ringfort.manifest" (list . "test" "-test") }}

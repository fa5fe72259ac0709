{{/* Parts of the servers' pod that jobs share, so that a job is admitted and scheduled wherever a server is. */}}

{{/* Not empty if the cluster assigns user and group ids itself, and refuses pods that choose their own. */}}
{{- define "zabra.isOpenShift" -}}
{{- $setting := .Values.openShift | toString -}}
{{- if or (eq $setting "true") (and (ne $setting "false") (.Capabilities.APIVersions.Has "security.openshift.io/v1")) }}true{{ end -}}
{{- end }}

{{/* Takes a list of the root context, the chart's security context as YAML, and the user's. */}}
{{- define "zabra.securityContext" -}}
{{- $defaults := index . 1 | fromYaml -}}
{{- if include "zabra.isOpenShift" (first .) }}{{ $defaults = omit $defaults "runAsUser" "runAsGroup" "fsGroup" }}{{ end -}}
{{- include "zabra.override" (list (toYaml $defaults) (last .)) -}}
{{- end }}

{{- define "zabra.serviceAccountName" -}}
{{- $account := .Values.serviceAccount | default dict -}}
{{- if and $account.name .Values.serviceAccountName (ne $account.name .Values.serviceAccountName) -}}
{{- fail "serviceAccount.name and serviceAccountName differ; set only one of them" -}}
{{- end -}}
{{- $account.name | default .Values.serviceAccountName | default (ternary (include "zabra.name" .) "" (not (not $account.create))) -}}
{{- end }}

{{/* The `metadata` of a pod. Takes a list of the root context and the pod's own labels as YAML. */}}
{{- define "zabra.podMetadata" -}}
{{- $values := (first .).Values -}}
labels: {{- merge (last . | fromYaml) ($values.podLabels | default dict) ($values.commonLabels | default dict) | toYaml | nindent 2 }}
{{- with $values.podAnnotations }}
annotations: {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{/* The `metadata` of a job's pod. Takes a list of the root context and a component name. The network policy admits these pods. */}}
{{- define "zabra.jobMetadata" -}}
{{- include "zabra.podMetadata" (list (first .) (printf "%s\napp.kubernetes.io/component: %s" (include "zabra.selector" (first .)) (last .))) -}}
{{- end }}

{{/* Fields of a pod's `spec`, except containers, volumes, the restart policy, and rules that keep servers apart. */}}
{{- define "zabra.podSettings" -}}
automountServiceAccountToken: {{ dig "automountToken" false (.Values.serviceAccount | default dict) }}
enableServiceLinks: false
{{- $defaults := "{runAsNonRoot: true, runAsUser: 1000, runAsGroup: 1000, fsGroup: 1000, fsGroupChangePolicy: OnRootMismatch, seccompProfile: {type: RuntimeDefault}}" }}
securityContext: {{- include "zabra.securityContext" (list . $defaults .Values.podSecurityContext) | nindent 2 }}
{{- /* If an upgrade removed this field, Kubernetes would restore the old name from the deprecated field `serviceAccount`. */}}
serviceAccountName: {{ include "zabra.serviceAccountName" . | default "default" | quote }}
{{- range $key := list "imagePullSecrets" "nodeSelector" "tolerations" "priorityClassName" "schedulerName" "runtimeClassName" "dnsConfig" "hostAliases" }}
{{- with get $.Values $key }}
{{ dict $key . | toYaml }}
{{- end }}
{{- end }}
{{- end }}

{{/* `zabra.podSettings` for a job, which runs on the same kind of node as the servers but may share one with them. */}}
{{- define "zabra.jobSettings" -}}
{{ include "zabra.podSettings" . }}
{{- with dig "nodeAffinity" dict (.Values.affinity | default dict) }}
affinity: {{- dict "nodeAffinity" . | toYaml | nindent 2 }}
{{- end }}
{{- end }}

{{/* Fields of a container that runs the Zabra image, except its resources. */}}
{{- define "zabra.containerSettings" -}}
image: {{ include "zabra.image" . | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
terminationMessagePolicy: FallbackToLogsOnError
{{- $defaults := "{allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}" }}
securityContext: {{- include "zabra.securityContext" (list . $defaults .Values.securityContext) | nindent 2 }}
{{- end }}

{{/* The `env` entry with the super user's credentials. */}}
{{- define "zabra.authVariable" -}}
- name: ZABRA_AUTH
  valueFrom: {secretKeyRef: {name: {{ include "zabra.superSecret" . | quote }}, key: auth}}
{{- end }}

{{/* A ResourceQuota forbids pods that do not declare their resources. */}}
{{- define "zabra.jobResources" -}}
{{- $usual := dict "cpu" "250m" "memory" "128Mi" -}}
{{- .Values.jobResources | default (dict "requests" $usual "limits" $usual) | toYaml -}}
{{- end }}

{{- define "zabra.affinity" -}}
{{- $term := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" (dict "matchLabels" (include "zabra.pods" . | fromYaml)) -}}
{{- $affinity := deepCopy (.Values.affinity | default dict) -}}
{{- $apart := $affinity.podAntiAffinity | default dict -}}
{{- if ne .Values.antiAffinity "none" -}}
{{- $isHard := eq .Values.antiAffinity "hard" -}}
{{- $key := printf "%sDuringSchedulingIgnoredDuringExecution" (ternary "required" "preferred" $isHard) -}}
{{- $rule := ternary $term (dict "weight" 100 "podAffinityTerm" $term) $isHard -}}
{{- $affinity = set $affinity "podAntiAffinity" (set $apart $key (prepend (get $apart $key | default list) $rule)) -}}
{{- end -}}
{{- toYaml $affinity -}}
{{- end }}

{{- define "zabra.topologySpread" -}}
{{- $constraints := deepCopy (.Values.topologySpreadConstraints | default list) -}}
{{- $zone := "topology.kubernetes.io/zone" -}}
{{- $action := get (dict "hard" "DoNotSchedule" "soft" "ScheduleAnyway") (.Values.zoneSpread | default "soft") -}}
{{- range $constraints }}{{ if eq .topologyKey $zone }}{{ $action = "" }}{{ end }}{{ end -}}
{{- with $action }}{{ $constraints = prepend $constraints (dict "maxSkew" 1 "topologyKey" $zone "whenUnsatisfiable" .) }}{{ end -}}
{{- range $constraints -}}
{{- $_ := set . "labelSelector" (.labelSelector | default (dict "matchLabels" (include "zabra.pods" $ | fromYaml))) -}}
{{- end -}}
{{- toYaml $constraints -}}
{{- end }}

{{- $account := .Values.serviceAccount | default dict }}
{{- if $account.create }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ include "zabra.serviceAccountName" . | quote }}
  {{- include "zabra.metadata" (list . $account.annotations) | nindent 2 }}
{{- else if $account.annotations }}
{{- fail "serviceAccount.annotations needs serviceAccount.create=true; annotate an existing service account yourself" }}
{{- else if include "zabra.serviceAccountName" . }}
{{- /* The labels are compared because a parent chart's account belongs to the same release, but stays. */}}
{{- with lookup "v1" "ServiceAccount" .Release.Namespace (include "zabra.serviceAccountName" .) }}
{{- $annotations := dig "metadata" "annotations" dict . }}
{{- $hasOwnLabel := eq (dig "metadata" "labels" "app.kubernetes.io/name" "" .) (get (include "zabra.selector" $ | fromYaml) "app.kubernetes.io/name") }}
{{- $isOwn := and $hasOwnLabel (eq (get $annotations "meta.helm.sh/release-name") $.Release.Name) }}
{{- if and (or $isOwn (include "zabra.migration.isBitnamis" (list $ .))) (ne (get $annotations "helm.sh/resource-policy") "keep") }}
{{- fail (printf "Helm would delete the service account %s, which the pods need. Set serviceAccount.create=true to keep it" .metadata.name) }}
{{- end }}
{{- end }}
{{- end }}

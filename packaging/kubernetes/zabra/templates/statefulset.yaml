{{- include "zabra.checks" . -}}
{{- $layout := include "zabra.layout" . | fromYaml -}}
{{- $state := include "zabra.state" . | fromYaml -}}
{{- $archive := .Values.archive | default dict -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $layout.statefulSet }}
  {{- $annotations := dict "zabra/founders" (toString $state.founders) "zabra/members" (toString $state.members) "zabra/chart" .Chart.Name }}
  {{- include "zabra.metadata" (list . $annotations) | nindent 2 }}
spec:
  serviceName: {{ $layout.headless }}
  replicas: {{ .Values.replicas }}
  # A new ensemble needs several servers running at once to form a quorum.
  podManagementPolicy: Parallel
  # Scaling to zero, for example for maintenance, keeps the data. A removed server joins as a new member if it is added back.
  persistentVolumeClaimRetentionPolicy: {whenScaled: Retain, whenDeleted: Retain}
  {{- /* ZooKeeper finds a restarted peer only through DNS, which caches the old address for 30 seconds. */}}
  {{- $minReady := ternary (ternary 35 5 (not (not $layout.hasZooKeeper))) .Values.minReadySeconds (kindIs "invalid" .Values.minReadySeconds) }}
  minReadySeconds: {{ $minReady }}
  updateStrategy:
    type: RollingUpdate
  selector:
    matchLabels: {{- toYaml $layout.selector | nindent 6 }}
  template:
    metadata:
      {{- include "zabra.podMetadata" (list . (merge (dict) $layout.selector $layout.podLabels | toYaml)) | nindent 6 }}
    spec:
      {{- include "zabra.podSettings" . | nindent 6 }}
      {{- $delay := ternary 5 .Values.shutdownDelaySeconds (kindIs "invalid" .Values.shutdownDelaySeconds) | int }}
      terminationGracePeriodSeconds: {{ .Values.terminationGracePeriodSeconds | default (add $delay 30) }}
      affinity: {{- include "zabra.affinity" . | nindent 8 }}
      topologySpreadConstraints: {{- include "zabra.topologySpread" . | nindent 8 }}
      {{- with .Values.extraInitContainers }}
      initContainers: {{- toYaml . | nindent 8 }}
      {{- end }}
      containers:
        - name: zabra
          {{- include "zabra.containerSettings" . | nindent 10 }}
          env: {{- include "zabra.env" . | trim | nindent 12 }}
          {{- $sources := .Values.extraEnvFrom | default list }}
          {{- with $archive.credentialsSecret }}{{ $sources = prepend $sources (dict "secretRef" (dict "name" .)) }}{{ end }}
          {{- with $sources }}
          envFrom: {{- toYaml . | nindent 12 }}
          {{- end }}
          ports:
            - {name: client, containerPort: 2181}
            {{- if .Values.tls.secret }}
            - {name: client-tls, containerPort: {{ $layout.tlsPort }}}
            {{- end }}
            - {name: quorum, containerPort: 2888}
            - {name: election, containerPort: 3888}
            - {name: admin, containerPort: 8080}
            {{- if include "zabra.hasMetricsPort" . }}
            - {name: metrics, containerPort: 7000}
            {{- end }}
          # Loading a large data set can take a long time.
          startupProbe:
            exec: {command: [zabra, ask, -s, "localhost:2181", srvr]}
            {{- include "zabra.override" (list "{periodSeconds: 2, timeoutSeconds: 5, failureThreshold: 300}" .Values.startupProbe) | nindent 12 }}
          # Ready means serving clients as a member. A rolling restart waits for this before it restarts the next server.
          readinessProbe:
            exec: {command: [zkServer.sh, status]}
            {{- $readiness := dict "periodSeconds" 5 "timeoutSeconds" 5 "failureThreshold" 3 }}
            {{- /* Before Kubernetes 1.34, a rolling update of parallel pods ignores minReadySeconds. */}}
            {{- if and (gt (int $minReady) 5) (semverCompare "<1.34.0-0" .Capabilities.KubeVersion.Version) }}
            {{- $readiness = set $readiness "initialDelaySeconds" (int $minReady) }}
            {{- end }}
            {{- include "zabra.override" (list (toYaml $readiness) .Values.readinessProbe) | nindent 12 }}
          # Passes even without a quorum, because a restart would not help then.
          livenessProbe:
            exec: {command: [zabra, ask, -s, "localhost:2181", srvr]}
            {{- include "zabra.override" (list "{periodSeconds: 10, timeoutSeconds: 5, failureThreshold: 6}" .Values.livenessProbe) | nindent 12 }}
          {{- if and $delay (semverCompare ">=1.30.0-0" .Capabilities.KubeVersion.Version) }}
          # The Service must drop the pod before the server disconnects its clients, or they would reconnect to the same pod.
          lifecycle:
            preStop: {sleep: {seconds: {{ $delay }}}}
          {{- end }}
          resources: {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: tmp, mountPath: /tmp}
            - {name: membership, mountPath: /membership, readOnly: true}
            {{- if .Values.tls.secret }}
            - {name: tls, mountPath: /tls, readOnly: true}
            {{- end }}
            {{- if .Values.tls.quorumSecret }}
            - {name: tls-quorum, mountPath: /tls-quorum, readOnly: true}
            {{- end }}
            {{- if $archive.volumeClaim }}
            - {name: archive, mountPath: /archive}
            {{- end }}
            {{- if $archive.signingKeySecret }}
            - {name: archive-key, mountPath: /archive-key, readOnly: true}
            {{- end }}
            {{- $mounts := concat (include "zabra.migration.mounts" . | fromYamlArray) (include "zabra.recovery.mounts" . | fromYamlArray) }}
            {{- with concat $mounts (.Values.extraVolumeMounts | default list) }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
        {{- with .Values.extraContainers }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      volumes:
        - {name: tmp, emptyDir: {}}
        - name: membership
          projected:
            sources:
              - configMap: {name: {{ include "zabra.name" . }}-membership, optional: true}
              - secret:
                  name: {{ include "zabra.name" . }}-membership
                  optional: true
                  items: [{key: token, path: account/token}, {key: ca.crt, path: account/ca.pem}, {key: namespace, path: account/namespace}]
        {{- with .Values.tls.secret }}
        - {name: tls, secret: {secretName: {{ . }}}}
        {{- end }}
        {{- with .Values.tls.quorumSecret }}
        - {name: tls-quorum, secret: {secretName: {{ . }}}}
        {{- end }}
        {{- with $archive.volumeClaim }}
        - {name: archive, persistentVolumeClaim: {claimName: {{ . }}}}
        {{- end }}
        {{- with $archive.signingKeySecret }}
        - {name: archive-key, secret: {secretName: {{ . }}}}
        {{- end }}
        {{- with concat (include "zabra.recovery.volumes" . | fromYamlArray) (.Values.extraVolumes | default list) }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
        {{- range $key := list "labels" "annotations" }}
        {{- with get $.Values.storage $key }}
        {{ $key }}: {{- toYaml . | nindent 10 }}
        {{- end }}
        {{- end }}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.storage.size }}
    {{- with $layout.extraClaimTemplates }}
    {{- toYaml . | nindent 4 }}
    {{- end }}

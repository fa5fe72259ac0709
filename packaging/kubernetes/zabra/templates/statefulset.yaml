apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ include "zabra.name" . }}
  labels: {{- include "zabra.labels" . | nindent 4 }}
  annotations:
    zabra/founders: {{ include "zabra.founders" . | quote }}
    zabra/members: {{ include "zabra.members" . | quote }}
spec:
  serviceName: {{ include "zabra.name" . }}-members
  replicas: {{ .Values.replicas }}
  # A new ensemble needs several servers running at once to form a quorum.
  podManagementPolicy: Parallel
  # Scaling to zero, for example for maintenance, keeps the data. A removed server joins as a new member if it is added back.
  persistentVolumeClaimRetentionPolicy: {whenScaled: Retain, whenDeleted: Retain}
  updateStrategy:
    type: RollingUpdate
  selector:
    matchLabels: {{- include "zabra.pods" . | nindent 6 }}
  template:
    metadata:
      labels: {{- include "zabra.pods" . | nindent 8 }}
    spec:
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.serviceAccountName }}
      serviceAccountName: {{ . | quote }}
      {{- end }}
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: 30
      securityContext:
        runAsNonRoot: true
        runAsUser: 1000
        runAsGroup: 1000
        fsGroup: 1000
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      {{- with .Values.nodeSelector }}
      nodeSelector: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.tolerations }}
      tolerations: {{- toYaml . | nindent 8 }}
      {{- end }}
      affinity:
        podAntiAffinity:
          {{- if eq .Values.antiAffinity "hard" }}
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {{- include "zabra.pods" . | nindent 18 }}
          {{- else }}
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {{- include "zabra.pods" . | nindent 20 }}
          {{- end }}
      containers:
        - name: zabra
          image: {{ include "zabra.image" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          env:
            - name: POD_NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - {name: ZOO_SERVERS, value: {{ include "zabra.servers" . | quote }}}
            - name: ZOO_REPLICAS
              valueFrom: {configMapKeyRef: {name: {{ include "zabra.name" . }}-size, key: replicas, optional: true}}
            - {name: ZOO_CFG_EXTRA, value: {{ include "zabra.configuration" . | quote }}}
            # The member list is stored with the data. The rest of zoo.cfg is regenerated at each start, so that changed values take effect.
            - {name: ZOO_CONF_DIR, value: /data/conf}
            - {name: ZOO_CFG_RENEW, value: "true"}
            - {name: ZOO_DATA_LOG_DIR, value: /data/log}
            - name: ZABRA_AUTH
              valueFrom: {secretKeyRef: {name: {{ include "zabra.superSecret" . }}, key: auth}}
            {{- range $name, $value := .Values.environment }}
            - {name: {{ $name }}, value: {{ $value | quote }}}
            {{- end }}
          {{- with dig "credentialsSecret" "" (.Values.archive | default dict) }}
          envFrom:
            - secretRef: {name: {{ . }}}
          {{- end }}
          ports:
            - {name: client, containerPort: 2181}
            {{- if .Values.tls.secret }}
            - {name: client-tls, containerPort: 2281}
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
            periodSeconds: 5
            failureThreshold: 120
          # Ready means serving clients. A rolling restart waits for this before it restarts the next server.
          readinessProbe:
            exec: {command: [zkServer.sh, status]}
            periodSeconds: 10
            timeoutSeconds: 5
          # Passes even without a quorum, because a restart would not help then.
          livenessProbe:
            exec: {command: [zabra, ask, -s, "localhost:2181", srvr]}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          resources: {{- toYaml .Values.resources | nindent 12 }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: tmp, mountPath: /tmp}
            {{- if .Values.tls.secret }}
            - {name: tls, mountPath: /tls, readOnly: true}
            {{- end }}
            {{- if .Values.tls.quorumSecret }}
            - {name: tls-quorum, mountPath: /tls-quorum, readOnly: true}
            {{- end }}
            {{- if dig "volumeClaim" "" (.Values.archive | default dict) }}
            - {name: archive, mountPath: /archive}
            {{- end }}
            {{- if dig "signingKeySecret" "" (.Values.archive | default dict) }}
            - {name: archive-key, mountPath: /archive-key, readOnly: true}
            {{- end }}
      volumes:
        - {name: tmp, emptyDir: {}}
        {{- with .Values.tls.secret }}
        - {name: tls, secret: {secretName: {{ . }}}}
        {{- end }}
        {{- with .Values.tls.quorumSecret }}
        - {name: tls-quorum, secret: {secretName: {{ . }}}}
        {{- end }}
        {{- with dig "volumeClaim" "" (.Values.archive | default dict) }}
        - {name: archive, persistentVolumeClaim: {claimName: {{ . }}}}
        {{- end }}
        {{- with dig "signingKeySecret" "" (.Values.archive | default dict) }}
        - {name: archive-key, secret: {secretName: {{ . }}}}
        {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.storage.size }}

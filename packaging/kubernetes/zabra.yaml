---
# Source: zabra/templates/budget.yaml
# Nodes are drained one server at a time.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: zabra
  labels:
    app.kubernetes.io/name: zabra
    app.kubernetes.io/instance: zabra
    app.kubernetes.io/version: "0.0.0"
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: zabra
      app.kubernetes.io/instance: zabra
      app.kubernetes.io/component: server

---
# Source: zabra/templates/size.yaml
# The number of servers. A server with an empty volume creates an ensemble only after the servers that are missing from ZOO_SERVERS have
# reported that they have no data. Pods read this value when they start, so changing it restarts none of them.
apiVersion: v1
kind: ConfigMap
metadata:
  name: zabra-size
  labels:
    app.kubernetes.io/name: zabra
    app.kubernetes.io/instance: zabra
    app.kubernetes.io/version: "0.0.0"
data:
  replicas: "3"

---
# Source: zabra/templates/services.yaml
# The Service that clients connect to.
apiVersion: v1
kind: Service
metadata:
  name: zabra
  labels:
    app.kubernetes.io/name: zabra
    app.kubernetes.io/instance: zabra
    app.kubernetes.io/version: "0.0.0"
spec:
  selector:
    app.kubernetes.io/name: zabra
    app.kubernetes.io/instance: zabra
    app.kubernetes.io/component: server
  ports:
    - {name: client, port: 2181, targetPort: client}
---
# Source: zabra/templates/services.yaml
# DNS names for the servers, which must reach each other before they are ready.
apiVersion: v1
kind: Service
metadata:
  name: zabra-members
  labels:
    app.kubernetes.io/name: zabra
    app.kubernetes.io/instance: zabra
    app.kubernetes.io/version: "0.0.0"
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: zabra
    app.kubernetes.io/instance: zabra
    app.kubernetes.io/component: server
  ports:
    - {name: client, port: 2181, targetPort: client}
    - {name: quorum, port: 2888, targetPort: quorum}
    - {name: election, port: 3888, targetPort: election}

---
# Source: zabra/templates/statefulset.yaml
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: zabra
  labels:
    app.kubernetes.io/name: zabra
    app.kubernetes.io/instance: zabra
    app.kubernetes.io/version: "0.0.0"
  annotations:
    zabra/founders: "3"
    zabra/members: "3"
spec:
  serviceName: zabra-members
  replicas: 3
  # A new ensemble needs several servers running at once to form a quorum.
  podManagementPolicy: Parallel
  # Scaling to zero, for example for maintenance, keeps the data. A removed server joins as a new member if it is added back.
  persistentVolumeClaimRetentionPolicy: {whenScaled: Retain, whenDeleted: Retain}
  updateStrategy:
    type: RollingUpdate
  selector:
    matchLabels:
      app.kubernetes.io/name: zabra
      app.kubernetes.io/instance: zabra
      app.kubernetes.io/component: server
  template:
    metadata:
      labels:
        app.kubernetes.io/name: zabra
        app.kubernetes.io/instance: zabra
        app.kubernetes.io/component: server
    spec:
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
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  app.kubernetes.io/name: zabra
                  app.kubernetes.io/instance: zabra
                  app.kubernetes.io/component: server
      containers:
        - name: zabra
          image: "zabra:0.0.0"
          imagePullPolicy: IfNotPresent
          env:
            - name: POD_NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - {name: ZOO_SERVERS, value: "server.1=zabra-0.zabra-members.$(POD_NAMESPACE).svc.cluster.local:2888:3888;2181 server.2=zabra-1.zabra-members.$(POD_NAMESPACE).svc.cluster.local:2888:3888;2181 server.3=zabra-2.zabra-members.$(POD_NAMESPACE).svc.cluster.local:2888:3888;2181"}
            - name: ZOO_REPLICAS
              valueFrom: {configMapKeyRef: {name: zabra-size, key: replicas, optional: true}}
            - {name: ZOO_CFG_EXTRA, value: "reconfigEnabled=true standaloneEnabled=false quorumListenOnAllIPs=true"}
            # The member list is stored with the data. The rest of zoo.cfg is regenerated at each start, so that changed values take effect.
            - {name: ZOO_CONF_DIR, value: /data/conf}
            - {name: ZOO_CFG_RENEW, value: "true"}
            - {name: ZOO_DATA_LOG_DIR, value: /data/log}
            - name: ZABRA_AUTH
              valueFrom: {secretKeyRef: {name: zabra-super, key: auth}}
            - {name: ZOO_4LW_COMMANDS_WHITELIST, value: "srvr, ruok, mntr"}
            - {name: ZOO_AUTOPURGE_PURGEINTERVAL, value: "1"}
            - {name: ZOO_INIT_LIMIT, value: "10"}
            - {name: ZOO_SYNC_LIMIT, value: "5"}
            - {name: ZOO_TICK_TIME, value: "2000"}
          ports:
            - {name: client, containerPort: 2181}
            - {name: quorum, containerPort: 2888}
            - {name: election, containerPort: 3888}
            - {name: admin, containerPort: 8080}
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
          resources:
            limits:
              memory: 1Gi
            requests:
              cpu: 250m
              memory: 512Mi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: tmp, mountPath: /tmp}
      volumes:
        - {name: tmp, emptyDir: {}}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 10Gi

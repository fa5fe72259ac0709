# The number of servers. A server with an empty volume creates an ensemble only after the servers that are missing from ZOO_SERVERS have
# reported that they have no data. Pods read this value when they start, so changing it restarts none of them.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "zabra.name" . }}-size
  labels: {{- include "zabra.labels" . | nindent 4 }}
data:
  replicas: {{ include "zabra.members" . | quote }}

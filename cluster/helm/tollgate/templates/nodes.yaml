{{- $name := include "tollgate.name" . -}}
{{- $node := list . "node" -}}
{{- $portal := .Values.nodes.portal | default dict -}}
{{- $annotations := deepCopy (.Values.nodes.podAnnotations | default dict) -}}
{{- /* A node reads its file only at the start, so other backup or portal settings have to restart it. */ -}}
{{- with include "tollgate.backup" . }}{{ $_ := set $annotations "checksum/backup" (sha256sum .) }}{{ end -}}
{{- if $portal.url }}{{ $_ := set $annotations "checksum/portal" (sha256sum (toJson $portal)) }}{{ end -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}-node
  labels: {{- include "tollgate.labels" $node | nindent 4 }}
spec:
  serviceName: {{ $name }}-node
  replicas: {{ len .Values.nodes.ids }}
  # No node of a new cluster is ready until all of them run.
  podManagementPolicy: Parallel
  # A restarted node gets time to take its slots back before the next one stops.
  minReadySeconds: 20
  selector:
    matchLabels: {{- include "tollgate.labels" $node | nindent 6 }}
  template:
    metadata:
      labels: {{- include "tollgate.labels" $node | nindent 8 }}
      annotations: {{ toJson $annotations }}
    spec:
      {{- include "tollgate.pod" $node | nindent 6 }}
      {{- with .Values.nodes.separateBy }}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: {{ quote . }}
              labelSelector:
                matchLabels: {{- include "tollgate.labels" $node | nindent 18 }}
      {{- end }}
      containers:
        - name: node
          {{- include "tollgate.container" $node | nindent 10 }}
          {{- if .Values.nodes.paused }}
          command: [sleep, infinity]
          {{- else }}
          args: [server, --config, "/etc/tollgate/config/$(POD_NAME).toml"]
          ports:
            - {name: quic, containerPort: 7100, protocol: UDP}
            - {name: admin, containerPort: 7200}
            - {name: metrics, containerPort: 7300}
            {{- if $portal.url }}
            - {name: portal, containerPort: 7400}
            {{- end }}
          # A node with much data may need minutes to verify it and replay its log.
          startupProbe:
            httpGet: {path: /livez, port: metrics}
            periodSeconds: 5
            failureThreshold: 180
          livenessProbe:
            httpGet: {path: /livez, port: metrics}
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: metrics}
            periodSeconds: 5
            timeoutSeconds: 3
          {{- end }}
  volumeClaimTemplates:
    - {{- include "tollgate.volumeClaim" $node | nindent 6 }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-node
  labels: {{- include "tollgate.labels" $node | nindent 4 }}
spec:
  clusterIP: None
  # The nodes must find each other before they can become ready.
  publishNotReadyAddresses: true
  selector: {{- include "tollgate.labels" $node | nindent 4 }}
  ports:
    - {name: quic, port: 7100, protocol: UDP}
    - {name: admin, port: 7200}
    - {name: metrics, port: 7300}
{{- if $portal.url }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-portal
  labels: {{- include "tollgate.labels" $node | nindent 4 }}
spec:
  selector: {{- include "tollgate.labels" $node | nindent 4 }}
  ports:
    - {name: portal, port: 7400}
{{- end }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}-node
  labels: {{- include "tollgate.labels" $node | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "tollgate.labels" $node | nindent 6 }}

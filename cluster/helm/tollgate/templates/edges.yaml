{{- if .Values.edges.replicas }}
{{- $name := include "tollgate.name" . -}}
{{- $edge := list . "edge" -}}
{{- $ports := dict "http" 8081 -}}
{{- if .Values.edges.grpc }}{{ $_ := set $ports "grpc" 8082 }}{{ end -}}
{{- if .Values.edges.upstream }}{{ $_ := set $ports "proxy" 8080 }}{{ end -}}
# The edges are a StatefulSet so that each one finds its journal again after a restart.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}-edge
  labels: {{- include "tollgate.labels" $edge | nindent 4 }}
spec:
  serviceName: {{ $name }}-edge
  replicas: {{ int .Values.edges.replicas }}
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- include "tollgate.labels" $edge | nindent 6 }}
  template:
    metadata:
      labels: {{- include "tollgate.labels" $edge | nindent 8 }}
      annotations:
        # An edge reads its file only at the start, so a new upstream has to restart it.
        checksum/upstream: {{ sha256sum .Values.edges.upstream | quote }}
        {{- if (.Values.edges.decisionLog).enabled }}
        checksum/decision-log: {{ sha256sum (toJson .Values.edges.decisionLog) | quote }}
        {{- end }}
        {{- with .Values.edges.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      {{- include "tollgate.pod" $edge | nindent 6 }}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {{- include "tollgate.labels" $edge | nindent 14 }}
      containers:
        - name: edge
          args: [edge, --config, "/etc/tollgate/config/$(POD_NAME).toml"]
          {{- include "tollgate.container" $edge | nindent 10 }}
          ports:
            {{- range $portName, $port := $ports }}
            - {name: {{ $portName }}, containerPort: {{ $port }}}
            {{- end }}
          startupProbe:
            httpGet: {path: /livez, port: http}
            periodSeconds: 2
            failureThreshold: 60
          livenessProbe:
            httpGet: {path: /livez, port: http}
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: http}
            periodSeconds: 3
            timeoutSeconds: 3
  volumeClaimTemplates:
    - {{- include "tollgate.volumeClaim" $edge | nindent 6 }}
---
# Never make this Service public. Its HTTP and gRPC ports trust whoever connects.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-edge
  labels: {{- include "tollgate.labels" $edge | nindent 4 }}
spec:
  selector: {{- include "tollgate.labels" $edge | nindent 4 }}
  ports:
    {{- range $portName, $port := $ports }}
    - {name: {{ $portName }}, port: {{ $port }}}
    {{- end }}
{{- if .Values.edges.upstream }}
{{- $service := .Values.edges.proxyService | default dict }}
---
# This Service has only the proxy's port, so it may be public.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-proxy
  labels: {{- include "tollgate.labels" $edge | nindent 4 }}
  annotations: {{ toJson ($service.annotations | default dict) }}
spec:
  type: {{ $service.type | default "ClusterIP" }}
  selector: {{- include "tollgate.labels" $edge | nindent 4 }}
  ports:
    - {name: proxy, port: {{ $ports.proxy }}}
{{- end }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}-edge
  labels: {{- include "tollgate.labels" $edge | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "tollgate.labels" $edge | nindent 6 }}
{{- end }}

{{- $policy := .Values.networkPolicy | default dict }}
{{- if $policy.enabled }}
{{- $name := include "tollgate.name" . }}
{{- /* A rule whose list of peers is empty would admit everybody, so such a rule is left out. */}}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}-node
  labels: {{- include "tollgate.labels" (list . "node") | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "tollgate.labels" (list . "node") | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    # These ports need a certificate or a token. Embedded edges and administrators may be anywhere.
    - ports: [{port: 7100, protocol: UDP}, {port: 7200}]
    {{- if (.Values.nodes.portal).url }}
    - ports: [{port: 7400}]
    {{- end }}
    {{- with $policy.monitoring }}
    - ports: [{port: 7300}]
      from: {{ toJson . }}
    {{- end }}
{{- if .Values.edges.replicas }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}-edge
  labels: {{- include "tollgate.labels" (list . "edge") | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "tollgate.labels" (list . "edge") | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    # The proxy checks every request.
    - ports: [{port: 8080}]
    {{- with $policy.clients }}
    - ports: [{port: 8081}, {port: 8082}]
      from: {{ toJson . }}
    {{- end }}
    {{- with $policy.monitoring }}
    - ports: [{port: 8081}]
      from: {{ toJson . }}
    {{- end }}
{{- end }}
{{- end }}

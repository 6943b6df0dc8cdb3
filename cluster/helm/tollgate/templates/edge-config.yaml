{{- if .Values.edges.replicas }}
{{- $name := include "tollgate.name" . -}}
# One file for each pod, because each edge has its own certificate.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-edge
  labels: {{- include "tollgate.labels" (list . "edge") | nindent 4 }}
data:
  {{- range $edge := until (int .Values.edges.replicas) }}
  {{ $name }}-edge-{{ $edge }}.toml: |
    [http]
    listen = "0.0.0.0:8081"
    drain_delay = "10s"
    {{- if $.Values.edges.grpc }}

    [grpc]
    listen = "0.0.0.0:8082"
    {{- end }}
    {{- with $.Values.edges.upstream }}

    [proxy]
    listen = "0.0.0.0:8080"
    upstream = {{ quote . }}
    {{- end }}
    {{- if ($.Values.edges.decisionLog).enabled }}

    [decision_log]
    to = "-"
    allowed = {{ dig "allowed" 0.01 $.Values.edges.decisionLog }}
    {{- end }}

    [edge]
    cluster = {{ quote $.Values.cluster }}
    journal = "/var/lib/tollgate/journal"
    nodes = [
      {{- range $ordinal, $id := $.Values.nodes.ids }}
      { id = {{ int64 $id }}, address = "{{ include "tollgate.nodeAddress" (list $ $ordinal) }}" },
      {{- end }}
    ]

    [edge.tls]
    ca = "../tls/ca.pem"
    certificate = "../tls/edge-{{ $edge }}.pem"
    key = "../tls/edge-{{ $edge }}.key"
  {{- end }}
{{- end }}

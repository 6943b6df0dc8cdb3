{{- $name := include "tollgate.name" . -}}
{{- $portal := .Values.nodes.portal | default dict -}}
# One file for each pod. A change of the ids restarts no pod, because a rolling restart during the
# replacement of a node would cost the cluster its majority.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-node
  labels: {{- include "tollgate.labels" (list . "node") | nindent 4 }}
data:
  {{- with $portal.logo }}
  logo.svg: {{ toJson . }}
  {{- end }}
  {{- range $ordinal, $id := .Values.nodes.ids }}
  {{- /* A restore needs the same complete list of members in every file. */}}
  {{- $isAdded := and (not $.Values.nodes.paused) (has (toString (int64 $id)) (toStrings $.Values.nodes.added)) }}
  {{ $name }}-node-{{ $ordinal }}.toml: |
    cluster = {{ quote $.Values.cluster }}
    node = {{ int64 $id }}
    data_dir = "/var/lib/tollgate/node"

    [listen]
    quic = "0.0.0.0:7100"
    admin = "0.0.0.0:7200"
    metrics = "0.0.0.0:7300"
    {{- if $portal.url }}
    portal = "0.0.0.0:7400"

    [portal]
    url = {{ toJson $portal.url }}
    return_origins = {{ toJson ($portal.returnOrigins | default list) }}
    max_keys = {{ int64 (dig "maxKeys" 10 $portal) }}
    {{- with $portal.name }}
    name = {{ toJson . }}
    {{- end }}
    {{- with $portal.color }}
    color = {{ toJson . }}
    {{- end }}
    {{- if $portal.logo }}
    logo = "logo.svg"
    {{- end }}
    {{- end }}

    [tls]
    ca = "../tls/ca.pem"
    certificate = "../tls/node-{{ int64 $id }}.pem"
    key = "../tls/node-{{ int64 $id }}.key"

    [pepper]
    file = "../tls/pepper"
    {{- with include "tollgate.backup" $ }}
{{ nindent 4 . }}
    {{- end }}
    {{- range $other, $otherId := $.Values.nodes.ids }}
    {{- /* A node that is not in its own list waits until it is added. */}}
    {{- if not (and $isAdded (eq $other $ordinal)) }}

    [[member]]
    node = {{ int64 $otherId }}
    quic = "{{ include "tollgate.nodeAddress" (list $ $other) }}"
    {{- end }}
    {{- end }}
  {{- end }}

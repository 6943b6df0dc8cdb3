{{- if .Values.podMonitor.enabled }}
{{- range $component, $port := dict "node" "metrics" "edge" "http" }}
{{- $pods := list $ $component }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ include "tollgate.name" $ }}-{{ $component }}
  labels:
    {{- include "tollgate.labels" $pods | nindent 4 }}
    {{- with $.Values.podMonitor.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  selector:
    matchLabels: {{- include "tollgate.labels" $pods | nindent 6 }}
  podMetricsEndpoints:
    - port: {{ $port }}
      # The alert rules and the dashboard expect these labels. A pod keeps its name, but not its address.
      relabelings:
        - {action: replace, targetLabel: job, replacement: tollgate-{{ $component }}}
        - {action: replace, targetLabel: tollgate_cluster, replacement: {{ quote $.Values.cluster }}}
        - {action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name]}
{{- end }}
{{- end }}

{{/* The prefix of all names. It leaves room for the suffixes that a StatefulSet adds. */}}
{{- define "tollgate.name" -}}
{{- .Release.Name | trunc 40 | trimSuffix "-" -}}
{{- end }}

{{/* The QUIC address of a node. The arguments are the root context and the pod's ordinal. */}}
{{- define "tollgate.nodeAddress" -}}
{{- $root := first . -}}
{{- $name := include "tollgate.name" $root -}}
{{ $name }}-node-{{ last . }}.{{ $name }}-node.{{ $root.Release.Namespace }}.svc.{{ $root.Values.clusterDomain }}:7100
{{- end }}

{{/* The templates below take the root context, and "node" or "edge". */}}

{{- define "tollgate.labels" -}}
app.kubernetes.io/name: tollgate
app.kubernetes.io/instance: {{ (first .).Release.Name | quote }}
app.kubernetes.io/component: {{ last . }}
{{- end }}

{{/* The fields that the pods of nodes and edges have in common. */}}
{{- define "tollgate.pod" -}}
{{- $root := first . -}}
{{- $values := get $root.Values (print (last .) "s") -}}
automountServiceAccountToken: false
enableServiceLinks: false
terminationGracePeriodSeconds: 60
securityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
imagePullSecrets: {{ toJson $root.Values.image.pullSecrets }}
nodeSelector: {{ toJson $values.nodeSelector }}
tolerations: {{ toJson $values.tolerations }}
volumes:
  - name: config
    configMap:
      name: {{ include "tollgate.name" $root }}-{{ last . }}
  - name: tls
    secret:
      secretName: {{ $values.secret | quote }}
      # This is 0440. A node refuses a pepper that everybody may read.
      defaultMode: 288
{{- end }}

{{/* The fields that the containers of nodes and edges have in common. */}}
{{- define "tollgate.container" -}}
{{- $root := first . -}}
{{- $values := get $root.Values (print (last .) "s") -}}
{{- $image := $root.Values.image -}}
image: "{{ required "Set image.repository to an image built from cluster/Containerfile." $image.repository }}:{{ $image.tag | default $root.Chart.AppVersion }}"
imagePullPolicy: {{ $image.pullPolicy }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
resources: {{ toJson $values.resources }}
env:
  - name: POD_NAME
    valueFrom:
      fieldRef: {fieldPath: metadata.name}
  - name: TOLLGATE_LOG_FORMAT
    value: {{ $root.Values.logFormat }}
  {{- range $values.env }}
  - {{ toJson . }}
  {{- end }}
volumeMounts:
  - {name: config, mountPath: /etc/tollgate/config, readOnly: true}
  - {name: tls, mountPath: /etc/tollgate/tls, readOnly: true}
  - {name: data, mountPath: /var/lib/tollgate}
{{- end }}

{{- define "tollgate.volumeClaim" -}}
{{- $storage := (get (first .).Values (print (last .) "s")).storage -}}
metadata:
  name: data
spec:
  accessModes: [ReadWriteOnce]
  {{- with $storage.className }}
  storageClassName: {{ quote . }}
  {{- end }}
  resources:
    requests:
      storage: {{ quote $storage.size }}
{{- end }}

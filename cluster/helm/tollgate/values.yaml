# The cluster's name, as in its certificates. It can never change.
cluster: tollgate

image:
  # No image is published. Build cluster/Containerfile, and push it to your own registry.
  repository: ""
  # The default is the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# `json` or `text`.
logFormat: json

# The DNS domain of the Kubernetes cluster.
clusterDomain: cluster.local

podMonitor:
  # Whether to have the Prometheus Operator scrape the nodes and edges. It must be installed already.
  enabled: false
  # The labels by which your Prometheus selects PodMonitors, such as {release: prometheus}.
  labels: {}

networkPolicy:
  # Whether to limit who can reach the ports that need no credential. Your network plugin must enforce
  # NetworkPolicies. They add up, so leave this off if you have stricter ones of your own.
  enabled: false
  # The gateways and applications that may reach ports 8081 and 8082 of the edges, as in the `from` of a
  # NetworkPolicy. The default is every pod of the release's namespace, and an empty list is nobody.
  clients:
    - podSelector: {}
  # Who else may read the metrics, on port 7300 of the nodes and on port 8081 of the edges. For example:
  # {namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: monitoring}}}
  monitoring: []

nodes:
  # The node id of each pod, in the order of the pods. Use three or five. Never reuse an id.
  ids: [1, 2, 3]
  # Those of `ids` that were not there at the first start. They wait for `tollgate node add`.
  added: []
  # Runs the pods without their nodes, so that a backup can be restored into their volumes.
  paused: false
  # An existing Secret with ca.pem and pepper, and with node-ID.pem and node-ID.key for each id.
  secret: tollgate-nodes
  storage:
    # To change this later, follow "Enlarge the volumes" in docs/operations/deploy.md.
    size: 20Gi
    # Empty means the default class. Every change waits for a sync of these disks.
    className: ""
  # Scheduled backups, which the leader takes. Either `to` or `claim` turns them on.
  backup:
    # A place in S3, such as s3://bucket/prefix.
    to: ""
    # An existing Secret with AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and any other AWS_* variables.
    secret: ""
    # An existing ReadWriteMany claim, which every node mounts at /var/backups/tollgate.
    claim: ""
    every: 1h
    keep: 48
    # The age public keys to which backups are encrypted.
    recipients: []
  # The customer portal. `url` turns it on, and adds the Service RELEASE-portal for your Ingress with TLS.
  portal:
    # Where customers reach it, such as https://portal.example.com.
    url: ""
    name: ""
    # Such as "#0f766e".
    color: ""
    # The text of an SVG file, as from --set-file nodes.portal.logo=logo.svg.
    logo: ""
    # The origins that a return_url may have.
    returnOrigins: []
    maxKeys: 10
  # Further settings, such as {name: TOLLGATE_NODE__STORAGE__CACHE_MIB, value: "256"}.
  env: []
  resources:
    requests: {cpu: 500m, memory: 512Mi}
  # No two nodes run where this label has the same value. Empty allows it, for a trial.
  separateBy: kubernetes.io/hostname
  nodeSelector: {}
  tolerations: []
  podAnnotations: {}

edges:
  # 0 leaves the edges out, if you run them as sidecars or embed them.
  replicas: 2
  # An existing Secret with ca.pem, and with edge-N.pem and edge-N.key for each pod, from 0.
  secret: tollgate-edges
  # Each edge has a volume for its journal.
  storage:
    size: 1Gi
    className: ""
  # Whether to listen on port 8082 for Envoy.
  grpc: false
  # If this is set, port 8080 is a reverse proxy for the API at this URL.
  upstream: ""
  # The Service RELEASE-proxy, which has only that port. No other Service of the edges may be public.
  proxyService:
    type: ClusterIP
    annotations: {}
  # Whether to write every refusal, and this share of the allowed requests, to standard output.
  decisionLog:
    enabled: false
    allowed: 0.01
  # Further settings, such as {name: TOLLGATE_EDGE__HTTP__TRUSTED_PROXIES, value: '["10.0.0.0/8"]'}.
  env: []
  resources:
    requests: {cpu: 250m, memory: 128Mi}
  nodeSelector: {}
  tolerations: []
  podAnnotations: {}

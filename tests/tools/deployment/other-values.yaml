# Values that turn on every optional part of the chart but the PodMonitors.
# Of five nodes, node 2 was replaced by node 6.
logFormat: text
image:
  tag: "1.2.3"
  pullSecrets: [{name: registry}]
nodes:
  ids: [1, 6, 3, 4, 5]
  added: [6]
  separateBy: ""
  storage: {className: fast}
  env: [{name: TOLLGATE_NODE__STORAGE__CACHE_MIB, value: "256"}]
  nodeSelector: {disk: ssd}
  tolerations: [{key: dedicated, operator: Exists}]
  podAnnotations: {prometheus.io/port: "7300"}
  portal:
    url: https://portal.example.com
    name: The "Orders" API & more
    color: "#0f766e"
    logo: <svg xmlns="http://www.w3.org/2000/svg"/>
    returnOrigins: [https://app.example.com]
    maxKeys: 0
edges:
  decisionLog: {enabled: true, allowed: 1}
  replicas: 1
  grpc: true
  upstream: http://api:3000
  env: [{name: TOLLGATE_EDGE__HTTP__TRUSTED_PROXIES, value: '["10.0.0.0/8"]'}]
  podAnnotations: {prometheus.io/port: "8081"}
  proxyService: {type: LoadBalancer, annotations: {example.com/scheme: public}}
networkPolicy:
  enabled: true
  monitoring: [{namespaceSelector: {matchLabels: {team: monitoring}}}]

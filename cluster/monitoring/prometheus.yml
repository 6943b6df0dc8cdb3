# Scrapes the cluster of cluster/node*.toml and cluster/edge.toml, or that of the Compose file.
# For another cluster, change the targets and the value of `tollgate_cluster`.
# Keep the names of the jobs, because the alert rules and the dashboard select by them.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - alerts.yml

scrape_configs:
  # A node's `listen.metrics`.
  - job_name: tollgate-node
    static_configs:
      - targets: ["127.0.0.1:7301", "127.0.0.1:7302", "127.0.0.1:7303"]
        labels: {tollgate_cluster: demo}

  # An edge's `http.listen`. Name every edge, and not a load balancer in front of them.
  - job_name: tollgate-edge
    static_configs:
      - targets: ["127.0.0.1:8081"]
        labels: {tollgate_cluster: demo}

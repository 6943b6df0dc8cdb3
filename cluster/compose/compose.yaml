# Three nodes and an edge on one machine. Write their files first, from the repository's root:
#
#   tollgate cluster init --dir cluster/compose/generated --cluster demo --node node1,node2,node3 --edge a
#   sudo chown -R 65532:65532 cluster/compose/generated/node-* cluster/compose/generated/edge-*
name: tollgate

x-common: &common
  image: tollgate:0.4.0
  pull_policy: never
  restart: unless-stopped
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  stop_grace_period: 60s

x-node: &node
  <<: *common
  command: [server, --config, /etc/tollgate/node.toml]
  environment:
    TOLLGATE_LOG_FORMAT: json
  healthcheck:
    test: [CMD, curl, --fail, --silent, "http://127.0.0.1:7300/readyz"]
    interval: 5s
    start_period: 60s

services:
  node1:
    <<: *node
    ports: ["127.0.0.1:7201:7200", "127.0.0.1:7301:7300"]
    volumes:
      - ./generated/node-1:/etc/tollgate:ro
      - node1:/var/lib/tollgate

  node2:
    <<: *node
    ports: ["127.0.0.1:7202:7200", "127.0.0.1:7302:7300"]
    volumes:
      - ./generated/node-2:/etc/tollgate:ro
      - node2:/var/lib/tollgate

  node3:
    <<: *node
    ports: ["127.0.0.1:7203:7200", "127.0.0.1:7303:7300"]
    volumes:
      - ./generated/node-3:/etc/tollgate:ro
      - node3:/var/lib/tollgate

  edge:
    <<: *common
    command: [edge, --config, /etc/tollgate/edge.toml]
    environment:
      TOLLGATE_LOG_FORMAT: json
      TOLLGATE_EDGE__HTTP__LISTEN: 0.0.0.0:8081
    ports: ["127.0.0.1:8081:8081"]
    volumes:
      - ./generated/edge-a:/etc/tollgate:ro
      - edge:/var/lib/tollgate-edge
    healthcheck:
      test: [CMD, curl, --fail, --silent, "http://127.0.0.1:8081/readyz"]
      interval: 5s
      start_period: 60s
    # This also stops the edge first, so that it can return its units.
    depends_on: [node1, node2, node3]

volumes:
  node1:
  node2:
  node3:
  edge:

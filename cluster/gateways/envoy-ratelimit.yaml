# Envoy in front of an API, with Tollgate edges as its rate limit service.
# An edge needs `[grpc] listen = "127.0.0.1:8082"`, or `tollgate dev --grpc-listen 8082`.
#
#   tollgate import envoy ratelimit-config.yaml > limits.toml
#   tollgate apply -f limits.toml --reason "rate limits"
#   envoy -c envoy-ratelimit.yaml

static_resources:
  listeners:
    - name: api
      address:
        socket_address: { address: 127.0.0.1, port_value: 8000 }
      filter_chains:
        - filters:
            - name: envoy.filters.network.http_connection_manager
              typed_config:
                "@type": type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager
                stat_prefix: api
                use_remote_address: true
                route_config:
                  virtual_hosts:
                    - name: api
                      domains: ["*"]
                      routes:
                        - match: { prefix: / }
                          route: { cluster: api }
                      # Each entry is one descriptor. One whose header is missing is left out.
                      rate_limits:
                        - actions:
                            - remote_address: {}
                        # A client can choose this header, so set it in a filter that authenticates the user.
                        - actions:
                            - request_headers: { header_name: x-user, descriptor_key: user }
                http_filters:
                  - name: envoy.filters.http.ratelimit
                    typed_config:
                      "@type": type.googleapis.com/envoy.extensions.filters.http.ratelimit.v3.RateLimit
                      domain: api
                      # After the default of 20 ms, the first request under a daily limit would often go unchecked.
                      timeout: 3s
                      # With false, requests pass while no edge can decide them.
                      failure_mode_deny: true
                      status_on_error: { code: ServiceUnavailable }
                      rate_limit_service:
                        transport_api_version: V3
                        grpc_service:
                          envoy_grpc: { cluster_name: tollgate }
                  - name: envoy.filters.http.router
                    typed_config:
                      "@type": type.googleapis.com/envoy.extensions.filters.http.router.v3.Router

  clusters:
    - name: api
      load_assignment:
        cluster_name: api
        endpoints:
          - lb_endpoints:
              - endpoint: { address: { socket_address: { address: 127.0.0.1, port_value: 3000 } } }
    - name: tollgate
      typed_extension_protocol_options:
        envoy.extensions.upstreams.http.v3.HttpProtocolOptions:
          "@type": type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions
          explicit_http_config: { http2_protocol_options: {} }
      health_checks:
        - { timeout: 1s, interval: 1s, no_traffic_interval: 1s, unhealthy_threshold: 1, healthy_threshold: 1, grpc_health_check: {} }
      load_assignment:
        cluster_name: tollgate
        endpoints:
          # Add one endpoint for each further edge.
          - lb_endpoints:
              - endpoint: { address: { socket_address: { address: 127.0.0.1, port_value: 8082 } } }

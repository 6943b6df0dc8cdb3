# Envoy in front of an API, asking a Tollgate edge about every request with ext_authz over gRPC.
# The edge needs `[grpc] listen = "127.0.0.1:8082"`, or `tollgate dev --grpc-listen 8082`.
#
#   envoy -c envoy.yaml
#
# When no edge answers, clients get a 503 and nothing reaches the API.
#
# For routes with `reserve`, `measure` or `charge_on`, the rate limit filter tells the edge how each
# request ended. Nothing in this file depends on the catalog.
#
# The edge sees the path that the API gets. Do not add rewrites that turn one route into another.

layered_runtime:
  layers:
    - name: tollgate
      static_layer:
        # This lets the actions of the rate limit filter contain %FORMATS%.
        envoy.reloadable_features.enable_formatter_for_ratelimit_action_descriptor_value: true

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
                # For a peer on loopback, Envoy would add the machine's address. The mutation below adds the peer's.
                skip_xff_append: true
                # The edge refuses a request far below these limits, so that the headers it adds still fit.
                max_request_headers_kb: 96
                common_http_protocol_options: { max_headers_count: 256 }
                # An nginx in front speaks HTTP/1.0 by default.
                http_protocol_options: { accept_http_10: true, default_host_for_http_10: localhost }
                # Envoy replaces X-Forwarded-Proto. The edge restores it if a trusted load balancer has sent it.
                early_header_mutation_extensions:
                  - name: envoy.http.early_header_mutation.header_mutation
                    typed_config:
                      "@type": type.googleapis.com/envoy.extensions.http.early_header_mutation.header_mutation.v3.HeaderMutation
                      mutations:
                        - append: { header: { key: x-forwarded-for, value: "%DOWNSTREAM_DIRECT_REMOTE_ADDRESS_WITHOUT_PORT%" } }
                        - remove: tollgate-claimed-proto
                        - append: { header: { key: tollgate-claimed-proto, value: "%REQ(x-forwarded-proto)%" } }
                # A WebSocket or an event stream may be silent for this long.
                stream_idle_timeout: 3600s
                upgrade_configs:
                  - upgrade_type: websocket
                route_config:
                  virtual_hosts:
                    - name: api
                      domains: ["*"]
                      routes:
                        - match: { prefix: /, grpc: {} }
                          route: { cluster: grpc, timeout: 0s }
                        - match: { prefix: / }
                          # Envoy's default would cut every response off after 15 s.
                          route: { cluster: api, timeout: 0s }
                http_filters:
                  # The edge's answer sets the identity headers, and removes the key and forged headers.
                  - name: envoy.filters.http.ext_authz
                    typed_config:
                      "@type": type.googleapis.com/envoy.extensions.filters.http.ext_authz.v3.ExtAuthz
                      transport_api_version: V3
                      grpc_service:
                        envoy_grpc: { cluster_name: tollgate }
                        # Only a check that no edge has seen is sent to another.
                        retry_policy:
                          retry_on: connect-failure,refused-stream,reset-before-request
                          num_retries: 3
                          retry_host_predicate:
                            - name: envoy.retry_host_predicates.previous_hosts
                              typed_config:
                                "@type": type.googleapis.com/envoy.extensions.retry.host.previous_hosts.v3.PreviousHostsPredicate
                          host_selection_retry_max_attempts: 3
                        # A check may wait 2 s for units, and Envoy's default is 200 ms.
                        timeout: 5s
                        initial_metadata:
                          # The Lua filter below keeps this promise.
                          - { key: tollgate-edits, value: "true" }
                          # Remove this if you remove the rate limit filter. The edge then charges
                          # at once what a route reserves.
                          - { key: tollgate-settles, value: "true" }
                      failure_mode_allow: false
                      status_on_error: { code: ServiceUnavailable }
                      # Without this, Envoy joins repeated keys and alters bytes that are not UTF-8.
                      encode_raw_headers: true
                  # This filter limits nothing. It calls the edge after the response has ended, and only
                  # if ext_authz left a ticket in the request's metadata, which clients cannot set.
                  - name: envoy.filters.http.ratelimit
                    typed_config:
                      "@type": type.googleapis.com/envoy.extensions.filters.http.ratelimit.v3.RateLimit
                      domain: tollgate-settle
                      timeout: 5s
                      rate_limit_service:
                        transport_api_version: V3
                        grpc_service:
                          envoy_grpc: { cluster_name: tollgate }
                          initial_metadata:
                            - { key: tollgate-edge, value: "%DYNAMIC_METADATA(envoy.filters.http.ext_authz:edge)%" }
                      rate_limits:
                        - apply_on_stream_done: true
                          actions:
                            - metadata:
                                descriptor_key: ticket
                                metadata_key: { key: envoy.filters.http.ext_authz, path: [{ key: ticket }] }
                            - generic_key: { descriptor_key: status, descriptor_value: "%RESPONSE_CODE%", default_value: "-" }
                            - generic_key: { descriptor_key: details, descriptor_value: "%RESPONSE_CODE_DETAILS%", default_value: "-" }
                            - generic_key: { descriptor_key: request_bytes, descriptor_value: "%BYTES_RECEIVED%", default_value: "-" }
                            - generic_key: { descriptor_key: response_bytes, descriptor_value: "%BYTES_SENT%", default_value: "-" }
                            - generic_key: { descriptor_key: headers, descriptor_value: "%DYNAMIC_METADATA(tollgate:headers)%", default_value: "-" }
                  # This edits the response's headers as the edge has asked, and notes the headers and trailers
                  # that the request's route measures. The body is not buffered.
                  - name: envoy.filters.http.lua
                    typed_config:
                      "@type": type.googleapis.com/envoy.extensions.filters.http.lua.v3.Lua
                      default_source_code:
                        inline_string: |
                          local function edit(headers, check)
                            -- A paid answer stays out of shared caches, unless the API has decided that itself.
                            local caching = "," .. (headers:get("cache-control") or ""):lower():gsub(" ", "") .. ","
                            local is_decided = caching:find(",private,") or caching:find(",public,")
                              or caching:find(",no%-store,") or caching:find(",s%-maxage=")
                            if check.private and not is_decided then headers:add("cache-control", "private") end
                            if check.credentials and not headers:get("access-control-allow-origin") then
                              headers:replace("access-control-allow-credentials", "true")
                            end
                            -- A key that was taken out of the query goes back into a redirect to the same host.
                            if not (check.parameters and headers:get(":status"):find("^3")) then return end
                            local target, fragment = (headers:get("location") or ""):match("^([^#]*)(.*)$")
                            if target:match("^https?://([^/]+)/") == check.host or (target .. "x"):find("^/[^/\\%s]") then
                              local mark = target:find("?", 1, true) and "&" or "?"
                              headers:replace("location", target .. mark .. check.parameters .. fragment)
                            end
                          end

                          function envoy_on_response(response)
                            local check = response:streamInfo():dynamicMetadata():get("envoy.filters.http.ext_authz")
                            if check then edit(response:headers(), check) end
                            if not (check and check.headers) then return end
                            local found = ""
                            local function note(fields)
                              for name in check.headers:gmatch("%S+") do
                                local number = (fields and fields:get(name) or ""):match("^%d+$")
                                if number then found = found .. name .. "=" .. number .. " " end
                              end
                              response:streamInfo():dynamicMetadata():set("tollgate", "headers", found)
                            end
                            note(response:headers())
                            for _ in response:bodyChunks() do end
                            note(response:trailers())
                          end
                  - name: envoy.filters.http.router
                    typed_config:
                      "@type": type.googleapis.com/envoy.extensions.filters.http.router.v3.Router

  clusters:
    - name: tollgate
      connect_timeout: 1s
      # With Envoy's defaults, 1,024 open requests of one customer would stop all others.
      circuit_breakers: &unlimited
        thresholds:
          - { max_connections: 1000000, max_pending_requests: 1000000, max_requests: 1000000, max_retries: 1000000 }
      typed_extension_protocol_options:
        envoy.extensions.upstreams.http.v3.HttpProtocolOptions:
          "@type": type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions
          explicit_http_config:
            http2_protocol_options: {}
      # Checks go to the edges in turn. A settlement goes to the edge that holds the reservation, if that
      # is listed below. Any other edge passes it on.
      load_balancing_policy:
        policies:
          - typed_extension_config:
              name: envoy.load_balancing_policies.override_host
              typed_config:
                "@type": type.googleapis.com/envoy.extensions.load_balancing_policies.override_host.v3.OverrideHost
                override_host_sources: [{ header: tollgate-edge }]
                fallback_policy:
                  policies:
                    - typed_extension_config:
                        name: envoy.load_balancing_policies.round_robin
                        typed_config:
                          "@type": type.googleapis.com/envoy.extensions.load_balancing_policies.round_robin.v3.RoundRobin
      health_checks:
        - grpc_health_check: {}
          timeout: 1s
          interval: 0.5s
          no_traffic_interval: 0.5s
          healthy_threshold: 1
          unhealthy_threshold: 2
      load_assignment:
        cluster_name: tollgate
        endpoints:
          # Add one endpoint for each edge.
          - lb_endpoints:
              - endpoint:
                  address:
                    socket_address: { address: 127.0.0.1, port_value: 8082 }

    - name: api
      connect_timeout: 5s
      circuit_breakers: *unlimited
      typed_extension_protocol_options:
        envoy.extensions.upstreams.http.v3.HttpProtocolOptions:
          "@type": type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions
          explicit_http_config:
            # A route may measure a trailer.
            http_protocol_options: { enable_trailers: true }
      load_assignment:
        cluster_name: api
        endpoints:
          - lb_endpoints:
              - endpoint:
                  address:
                    socket_address: { address: 127.0.0.1, port_value: 3000 }

    - name: grpc
      connect_timeout: 5s
      circuit_breakers: *unlimited
      typed_extension_protocol_options:
        envoy.extensions.upstreams.http.v3.HttpProtocolOptions:
          "@type": type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions
          explicit_http_config:
            http2_protocol_options: {}
      load_assignment:
        cluster_name: grpc
        endpoints:
          - lb_endpoints:
              - endpoint:
                  address:
                    socket_address: { address: 127.0.0.1, port_value: 3000 }

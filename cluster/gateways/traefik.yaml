# Traefik in front of an API, asking a Tollgate edge about every request with forwardAuth.
# This is the static configuration. The middleware and the route are in traefik-routes.yaml.
#
#   traefik --configFile=traefik.yaml
#
# When the edge does not answer, clients get a 500 and nothing reaches the API.

global:
  checkNewVersion: false
  sendAnonymousUsage: false

entryPoints:
  api:
    address: 127.0.0.1:8000
    http:
      # Traefik would otherwise turn a semicolon in a query into an ampersand.
      encodeQuerySemicolons: true
      # It would also merge the slashes in a path. The edge refuses a path that could reach another route.
      sanitizePath: false
      maxHeaderBytes: 81920
    # Behind a load balancer, name it here and in the edge's `trusted_proxies`.
    # forwardedHeaders: { trustedIPs: ["10.0.0.0/8"] }
    transport:
      respondingTimeouts:
        # Traefik's default would cut every upload off after 60 s.
        readTimeout: 1h
  # With several edges, forwardAuth asks this entry point, which knows which of them are ready.
  edges:
    address: 127.0.0.1:8001
    forwardedHeaders: { insecure: true, notAppendXForwardedFor: true }

providers:
  file:
    filename: traefik-routes.yaml

# The dynamic configuration that traefik.yaml loads.
#
# Traefik cannot copy headers from an auth response to the client of an allowed request, so clients see
# RateLimit only on a 429.
#
# The edge sees the path as it is when the tollgate middleware runs. Do not change the path after it.

http:
  routers:
    api:
      entryPoints: [api]
      rule: PathPrefix(`/`)
      middlewares: [tollgate, remove-upgrade]
      service: api
    # Any other upgrade, such as h2c, would open a tunnel for requests that are never checked.
    websocket:
      entryPoints: [api]
      rule: PathPrefix(`/`) && HeaderRegexp(`Upgrade`, `(?i)^websocket$`)
      middlewares: [tollgate, websocket-only]
      service: api
    grpc:
      entryPoints: [api]
      rule: PathPrefix(`/`) && HeaderRegexp(`Content-Type`, `^application/grpc($|[+;])`)
      middlewares: [tollgate, remove-upgrade]
      service: grpc
    edges:
      entryPoints: [edges]
      rule: Path(`/v1/auth`)
      middlewares: [next-edge]
      service: edges

  middlewares:
    tollgate:
      chain:
        middlewares: [own-description, ask-edge, no-shared-caches]

    # Keep this before ask-edge. Behind a trusted load balancer, a client could otherwise name a public route
    # in these headers and reach another.
    own-description:
      headers:
        customRequestHeaders:
          X-Forwarded-Method: ""
          X-Forwarded-Uri: ""

    ask-edge:
      forwardAuth:
        # With several edges, list them under the service `edges`, and use port 8001 here.
        address: http://127.0.0.1:8081/v1/auth?rewrite
        # The edge then gets the client's address from a trusted load balancer.
        trustForwardHeader: true
        # Traefik removes every request header that matches, then copies those of the edge's answer.
        # Some frameworks read an underscore or a dot as a hyphen.
        authResponseHeadersRegex: (?i)^x[-_.]tollgate[-_.]
        # The edge's answer has these headers as the API is to get them, without the key. Add Cookie or
        # Sec-WebSocket-Protocol if, and only if, the edge's `credential_sources` has that place.
        authResponseHeaders: [Authorization, X-API-Key]

    # Traefik cannot add to the API's Cache-Control, so these keep all answers out of CDNs and of nginx.
    no-shared-caches:
      headers:
        customResponseHeaders:
          CDN-Cache-Control: private
          Surrogate-Control: no-store
          X-Accel-Expires: "0"

    # This repeats only a check that could not be sent.
    next-edge:
      retry: { attempts: 3 }

    # Traefik cannot pass on the edge's answer to a preflight. If the edge has [http.cors], list the same
    # origins here, and put `cors` first in the middlewares of the router `api`. It replaces the API's own
    # CORS headers. To keep those, put it on a router of its own with the rule Method(`OPTIONS`).
    cors:
      headers:
        accessControlAllowOriginList: ["https://app.example.com"]
        accessControlAllowMethods: ["*"]
        accessControlAllowHeaders: ["*", Authorization]
        accessControlMaxAge: 600
        addVaryHeader: true

    remove-upgrade:
      headers:
        customRequestHeaders:
          Upgrade: ""

    websocket-only:
      headers:
        customRequestHeaders:
          Upgrade: websocket

  services:
    api:
      loadBalancer:
        servers:
          - url: http://127.0.0.1:3000
    grpc:
      loadBalancer:
        servers:
          - url: h2c://127.0.0.1:3000
    edges:
      loadBalancer:
        healthCheck: { path: /readyz, interval: 500ms, timeout: 1s }
        servers:
          - url: http://127.0.0.1:8081

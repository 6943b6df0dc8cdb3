# Limits for envoy-ratelimit.yaml, in the format of envoyproxy/ratelimit.
domain: api
descriptors:
  - key: remote_address
    rate_limit: { unit: second, requests_per_unit: 1000 }
  - key: user
    rate_limit: { unit: hour, requests_per_unit: 20 }
  - key: user
    value: trial-*
    rate_limit: { unit: day, requests_per_unit: 5 }

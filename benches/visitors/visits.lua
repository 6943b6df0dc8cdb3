-- Makes wrk send each request from a new address, counting up from its argument, and print its result as one line:
-- requests, microseconds, p99 in microseconds, refusals, failures, and the next unused address.

-- luacheck: globals wrk setup init request done address

local threads = {}
local head

function setup(thread)
  threads[#threads + 1] = thread
end

function init(arguments)
  address = tonumber(arguments[1])
  head = ("GET %s HTTP/1.1\r\nHost: api\r\nX-Original-Method: GET\r\nX-Original-URI: /\r\n"):format(wrk.path)
end

function request()
  address = address + 1
  local a, b = math.floor(address / 2 ^ 24), math.floor(address / 2 ^ 16) % 256
  return ("%sX-Forwarded-For: %d.%d.%d.%d\r\n\r\n"):format(head, a, b, math.floor(address / 256) % 256, address % 256)
end

function done(summary, latency)
  local errors = summary.errors
  local failures = errors.connect + errors.read + errors.write + errors.timeout
  print(("result %d %d %d %d %d %d"):format(
    summary.requests, summary.duration, latency:percentile(99), errors.status, failures, threads[1]:get("address")))
end

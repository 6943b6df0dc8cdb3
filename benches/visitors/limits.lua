-- Makes wrk send calls of the plain rate limiter, and print its result as visits.lua does. Its arguments are the first
-- number, the step from one identifier to the next, the limit, the period and the burst.
-- nginx reads the identifier from X-Forwarded-For, and is spared the JSON.

-- luacheck: globals wrk setup init request response done number refused

local threads = {}
local step, body

function setup(thread)
  threads[#threads + 1] = thread
end

function init(arguments)
  number, step, refused = tonumber(arguments[1]), tonumber(arguments[2]), 0
  body = ('{"namespace":"bench","identifier":"%%d","limit":%s,"period":"%s","burst":%s}'):format(
    arguments[3], arguments[4], arguments[5])
end

function request()
  number = number + step
  local text = body:format(number)
  return ("POST %s HTTP/1.1\r\nHost: api\r\nContent-Type: application/json\r\nContent-Length: %d\r\n"
    .. "X-Forwarded-For: %d\r\n\r\n%s"):format(wrk.path, #text, number, text)
end

function response(status, _, text)
  if status ~= 200 or text:find('"allowed":false', 1, true) then
    refused = refused + 1
  end
end

function done(summary, latency)
  local errors = summary.errors
  local failures = errors.connect + errors.read + errors.write + errors.timeout
  print(("result %d %d %d %d %d %d"):format(
    summary.requests, summary.duration, latency:percentile(99), threads[1]:get("refused"), failures,
    threads[1]:get("number")))
end

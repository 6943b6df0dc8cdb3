-- The peer: a handler for nginx that checks a token bucket per address in Redis, in one round trip.

-- luacheck: globals ngx

local redis = require("nginx.redis")

-- Runs inside Redis. Like Tollgate, it forgets a bucket once that is full again.
local SCRIPT = [[
local rate, burst = tonumber(ARGV[1]), tonumber(ARGV[2])
local time = redis.call('TIME')
local now = time[1] + time[2] / 1e6
local state = redis.call('HMGET', KEYS[1], 'tokens', 'at')
local tokens = math.min(burst, (tonumber(state[1]) or burst) + (now - (tonumber(state[2]) or now)) * rate)
if tokens < 1 then return -1 end
redis.call('HSET', KEYS[1], 'tokens', tokens - 1, 'at', now)
redis.call('PEXPIRE', KEYS[1], math.ceil((burst - tokens + 1) / rate * 1000))
return math.floor(tokens - 1)
]]

local script_hash

return function(port, per_second, burst)
  local connection = redis:new()
  assert(connection:connect("127.0.0.1", port))
  script_hash = script_hash or assert(connection:script("load", SCRIPT))
  local left = assert(connection:evalsha(script_hash, 1, ngx.var.http_x_forwarded_for, per_second, burst))
  connection:set_keepalive(60000, 256)
  ngx.header["Content-Length"] = 0
  ngx.header["RateLimit"] = ('"each";r=%d'):format(math.max(left, 0))
  ngx.status = left < 0 and 429 or 200
end

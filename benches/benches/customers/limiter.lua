-- The peer: a script in Redis that checks a key, a quota and a rate in one round trip.
-- Like Tollgate, it stores only a hash of each key, and answers with the customer and what remains.

-- luacheck: read globals redis ARGV

local who = redis.call('HMGET', 'key:' .. redis.sha1hex(ARGV[1]), 'customer', 'quota', 'window', 'rate')
if not who[1] then return 'refused: unknown key' end
local quota, rate = tonumber(who[2]), tonumber(who[4])
local time = redis.call('TIME')
local now = time[1] + time[2] / 1e6
local window = math.floor(now / tonumber(who[3]))
local account = 'account:' .. who[1]
local state = redis.call('HMGET', account, 'window', 'used', 'tokens', 'at')
local used = tonumber(state[1]) == window and tonumber(state[2]) or 0
local tokens = math.min(rate, (tonumber(state[3]) or rate) + (now - (tonumber(state[4]) or now)) * rate)
if used >= quota then return 'refused: quota_exceeded' end
if tokens < 1 then return 'refused: rate_limited' end
redis.call('HSET', account, 'window', window, 'used', used + 1, 'tokens', tokens - 1, 'at', now)
return string.format('allowed %s %d %d', who[1], quota - used - 1, tokens - 1)

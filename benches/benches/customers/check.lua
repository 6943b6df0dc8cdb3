-- The peer's HTTP front: answers POST /v1/check in nginx, with one round trip to the script in Redis.

-- luacheck: globals ngx

local redis = require("nginx.redis")

return function(port, script_hash)
  ngx.req.read_body()
  local key = ngx.req.get_body_data():match('"credential":"([^"]*)"')
  local connection = redis:new()
  assert(connection:connect("127.0.0.1", port))
  local answer = assert(connection:evalsha(script_hash, 0, key))
  connection:set_keepalive(60000, 64)
  local reason = answer:match("^refused: (.*)")
  local body = ('{"allowed":%s,"reason":"%s"}'):format(tostring(not reason), reason or answer)
  ngx.header["Content-Type"] = "application/json"
  ngx.header["Content-Length"] = #body
  ngx.print(body)
end

-- The action `lua.tollgate ADDRESS` for haproxy.cfg. It asks a Tollgate edge about a request.
--
-- If the edge allows the request, the action sets the identity headers and `txn.tollgate_allowed`.
-- If the edge refuses, its answer goes to the client. If no edge answers, the action does nothing,
-- and the next rule in haproxy.cfg refuses the request.

-- luacheck: read globals core

-- The timeouts of haproxy.cfg end a check long before this one does.
local TIMEOUT_MS = 60000

-- A check must fit into `tune.http.maxhdr` and `tune.bufsize`, with the headers that are added to it.
local HEADERS_MAX = 150
local HEAD_BYTES_MAX = 72 * 1024

-- These headers describe one connection or one body, so they are not copied to another message.
local NOT_COPIED = {
  ["connection"] = true,
  ["content-length"] = true,
  ["expect"] = true,
  ["host"] = true,
  ["transfer-encoding"] = true,
  ["upgrade"] = true,
}

-- Headers of an allowing answer that haproxy.cfg uses, and the variables that carry them.
local VARIABLES = {
  ["ratelimit"] = "txn.tollgate_ratelimit",
  ["ratelimit-policy"] = "txn.tollgate_policy",
  ["x-tollgate-overage"] = "txn.tollgate_overage",
  ["access-control-allow-origin"] = "txn.tollgate_origin",
  ["access-control-allow-credentials"] = "txn.tollgate_credentials",
  ["access-control-expose-headers"] = "txn.tollgate_exposed",
  ["vary"] = "txn.tollgate_vary",
  ["tollgate-target"] = "txn.tollgate_target",
  ["tollgate-parameters"] = "txn.tollgate_parameters",
  ["tollgate-private"] = "txn.tollgate_private",
  ["tollgate-proto"] = "txn.tollgate_proto",
}

-- Some frameworks read an underscore or a dot as a hyphen.
local function is_reserved(name)
  return name:find("^x[-_.]tollgate[-_.]") ~= nil
end

-- HAProxy numbers the values of a header from 0. This returns them as ordinary Lua lists.
local function copy(headers)
  local copied = {}
  for name, values in pairs(headers or {}) do
    if not NOT_COPIED[name] then
      copied[name] = table.move(values, 0, #values, 1, {})
    end
  end
  return copied
end

local function is_too_large(txn, original)
  local count, bytes = 0, #txn.sf:pathq()
  for name, values in pairs(original) do
    for _, value in pairs(values) do
      count, bytes = count + 1, bytes + #name + #value
    end
  end
  return count > HEADERS_MAX or bytes > HEAD_BYTES_MAX
end

local function ask(txn, address, original)
  local headers = copy(original)
  for name in pairs(headers) do
    if is_reserved(name) then
      txn.http:req_del_header(name)
    end
  end
  headers["x-forwarded-method"] = { txn.sf:method() }
  headers["x-forwarded-uri"] = { (txn.sf:pathq():gsub("^$", "/")) }
  headers["tollgate-claimed-proto"] = headers["x-forwarded-proto"]
  -- Signed requests need these three. A header that the client did not send is left out.
  headers["x-forwarded-proto"] = { txn.sf:ssl_fc() == "1" and "https" or "http" }
  headers["x-forwarded-host"] = original["host"] and { original["host"][0] }
  headers["x-forwarded-content-length"] = original["content-length"] and { original["content-length"][0] }
  local chain = headers["x-forwarded-for"] or {}
  table.insert(chain, txn.sf:src())
  headers["x-forwarded-for"] = { table.concat(chain, ", ") }
  return core.httpclient():get({
    url = "http://tollgate/v1/auth?rewrite&preflight",
    dst = address,
    headers = headers,
    timeout = TIMEOUT_MS,
  })
end

-- The edge's answer has these headers as the API is to get them, without the key.
local function remove_key(txn, headers)
  local names = "authorization x-api-key " .. table.concat(headers["tollgate-changed"] or {})
  for name in names:gmatch("%S+") do
    txn.http:req_del_header(name)
    for _, value in ipairs(headers[name] or {}) do
      txn.http:req_add_header(name, value)
    end
  end
end

local function tollgate(txn, address)
  local original = txn.http:req_get_headers()
  if is_too_large(txn, original) then
    local body = '{"title":"Request headers too large","status":431}'
    local headers = { ["content-type"] = { "application/problem+json" } }
    return txn:done(txn:reply({ status = 431, headers = headers, body = body }))
  end
  txn:set_var("txn.tollgate_host", original["host"] and original["host"][0] or "")
  local answer = ask(txn, address, original)
  local headers = copy(answer.headers)
  if answer.status == 200 and headers["tollgate-allowed"] then
    for name, values in pairs(headers) do
      if is_reserved(name) then
        txn.http:req_set_header(name, values[1])
      end
      if VARIABLES[name] then
        txn:set_var(VARIABLES[name], values[1])
      end
    end
    remove_key(txn, headers)
    txn:set_var("txn.tollgate_allowed", true)
  elseif (headers["x-tollgate-status"] or {})[1] == "204" then
    -- This is the answer to a browser's preflight.
    txn:done(txn:reply({ status = 204, headers = headers }))
  elseif headers["x-tollgate-reason"] or (answer.status >= 400 and answer.status < 500) then
    txn:done(txn:reply({ status = answer.status, headers = headers, body = answer.body }))
  end
end

-- A key that was taken out of the query goes back into a redirect to the same host.
local function redirect(txn)
  local target, fragment = txn.sf:res_fhdr("location"):match("^([^#]*)(.*)$")
  local host = target:match("^https?://([^/]+)/")
  if host == txn:get_var("txn.tollgate_host") or (target .. "x"):find("^/[^/\\%s]") then
    local mark = target:find("?", 1, true) and "&" or "?"
    txn.http:res_set_header("location", target .. mark .. txn:get_var("txn.tollgate_parameters") .. fragment)
  end
end

core.register_action("tollgate", { "http-req" }, tollgate, 1)
core.register_action("tollgate_redirect", { "http-res" }, redirect, 0)

-- Implements route features that HAProxy's configuration language lacks: forward authentication, htpasswd hash formats,
-- waiting for a task to start, errors for tasks that send no response, and size limits for bodies without Content-Length.

local ITOA64 = "./0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz"
local APR1_BYTE_ORDER = {{0, 6, 12}, {1, 7, 13}, {2, 8, 14}, {3, 9, 15}, {4, 10, 5}}

local function encode_itoa64(value, count)
  local characters = {}
  for n = 1, count do
    characters[n] = ITOA64:sub((value & 63) + 1, (value & 63) + 1)
    value = value >> 6
  end
  return table.concat(characters)
end

-- Computes Apache's MD5-based password hash (apr1), the htpasswd default.
local function hash_apr1(md5, password, salt)
  local alternate = md5(password .. salt .. password)
  local text = password .. "$apr1$" .. salt
  local remaining = #password
  while remaining > 0 do
    text = text .. alternate:sub(1, math.min(16, remaining))
    remaining = remaining - 16
  end
  remaining = #password
  while remaining > 0 do
    text = text .. (remaining & 1 == 1 and "\0" or password:sub(1, 1))
    remaining = remaining >> 1
  end
  local final = md5(text)
  for n = 0, 999 do
    text = (n & 1 == 1) and password or final
    if n % 3 ~= 0 then text = text .. salt end
    if n % 7 ~= 0 then text = text .. password end
    final = md5(text .. ((n & 1 == 1) and final or password))
  end
  local groups = {}
  for n, offsets in ipairs(APR1_BYTE_ORDER) do
    local value = 0
    for _, offset in ipairs(offsets) do value = value << 8 | final:byte(offset + 1) end
    groups[n] = encode_itoa64(value, 4)
  end
  return "$apr1$" .. salt .. "$" .. table.concat(groups) .. encode_itoa64(final:byte(12), 2)
end

-- Credentials from files of NAME:HASH lines. They are read once, before HAProxy drops its privileges.
local userlists = {}

local function load_userlist(id)
  local hashes = {}
  for line in io.lines("accounts/" .. id) do
    local name, hash = line:match("^([^:]*):(%S*)")
    if name then hashes[name] = hash end
  end
  userlists[id] = hashes
end

for id in io.lines("accounts/list") do load_userlist(id) end

core.register_fetches("account", function(txn, id)
  local encoded = txn.sf:req_hdr("authorization"):match("^[Bb][Aa][Ss][Ii][Cc] +(.+)$")
  local name, password = txn.sc:b64dec(encoded or ""):match("^([^:]*):(.*)$")
  local hash = userlists[id][name or ""]
  if not hash then return false end
  local salt = hash:match("^%$apr1%$([^$]*)%$")
  if salt then
    return hash_apr1(function(text) return txn.c:digest(text, "md5") end, password, salt) == hash
  end
  return hash:sub(1, 5) == "{SHA}" and "{SHA}" .. txn.sc:base64(txn.c:sha1(password)) == hash
end)

-- Returns whether a header carries the user's identity. Only the authentication service is allowed to set these.
local function is_identity_header(name)
  return name:find("^remote%-") or name:find("^x%-auth%-request%-") or name:find("^x%-authentik%-") or name:find("^x%-webauth%-")
    or name:find("^x%-forwarded%-user") or name:find("^x%-forwarded%-groups") or name:find("^x%-forwarded%-email")
    or name:find("^x%-forwarded%-preferred%-username")
end

-- Headers that are not copied to the authentication request, and from its response to the client.
local SKIPPED_REQUEST_HEADERS = {
  ["host"] = true, ["connection"] = true, ["upgrade"] = true, ["content-length"] = true, ["transfer-encoding"] = true, ["te"] = true,
  ["expect"] = true, ["keep-alive"] = true, ["accept-encoding"] = true, ["trailer"] = true,
}
local SKIPPED_RESPONSE_HEADERS = {
  ["connection"] = true, ["content-length"] = true, ["transfer-encoding"] = true, ["keep-alive"] = true,
}

-- Calls the authentication service at `url` to authorize the request, and relays a denial to the client.
-- `socket` is the internal socket to connect through if this proxy serves that host, and "-" otherwise.
core.register_action("login", { "http-req" }, function(txn, url, socket)
  local auth_headers = {}
  for name, values in pairs(txn.http:req_get_headers()) do
    if is_identity_header(name) then
      txn.http:req_del_header(name)
    elseif not SKIPPED_REQUEST_HEADERS[name] and not name:find("^sec%-websocket") then
      auth_headers[name] = {}
      for n, value in pairs(values) do auth_headers[name][n + 1] = value end
    end
  end
  local scheme, host, uri = txn:get_var("txn.scheme"), txn.sf:req_hdr("host"), txn.sf:pathq()
  auth_headers["x-forwarded-host"] = { host } -- it selects the access policy, so it is the routed host even if a trusted proxy reports another
  auth_headers["x-forwarded-method"] = { txn.sf:method() }
  auth_headers["x-forwarded-uri"] = { uri }
  auth_headers["x-original-method"] = { txn.sf:method() }
  auth_headers["x-original-url"] = { scheme .. "://" .. host .. uri }
  local request = { url = url, headers = auth_headers, timeout = 10000 }
  if socket ~= "-" then request.dst = socket end
  local response = core.httpclient():get(request)
  local status = response and response.status or 0
  if status >= 200 and status < 300 then
    for name, values in pairs(response.headers) do
      if is_identity_header(name) then
        for _, value in pairs(values) do txn.http:req_add_header(name, value) end
      end
    end
    if response.headers["set-cookie"] then
      txn:set_priv(response.headers["set-cookie"])
      txn:set_var("txn.has_login_cookies", true)
    end
    return
  end
  local reply = txn:reply()
  reply:set_status(status >= 300 and status or 503)
  for name, values in pairs(status >= 300 and response.headers or {}) do
    if not SKIPPED_RESPONSE_HEADERS[name] then
      for _, value in pairs(values) do reply:add_header(name, value) end
    end
  end
  reply:set_body(status >= 300 and response.body or "The authentication service is unavailable.\n")
  txn:done(reply)
end, 2)

-- Adds the cookies with which the authentication service renewed the session to the task's response.
core.register_action("login_cookies", { "http-res" }, function(txn)
  for _, cookie in pairs(txn:get_priv()) do txn.http:res_add_header("set-cookie", cookie) end
end)

-- Holds a request for up to a minute until the backend has a task.
core.register_action("wait", { "http-req" }, function(txn, backend)
  for _ = 1, 600 do
    if txn.f:nbsrv(backend) > 0 or txn.sf:stopping() == "1" then return end
    core.msleep(100)
  end
end, 1)

-- The routes' custom error pages by name. Like the user lists, they are read once.
local pages = {}

for name in io.lines("pages/list") do
  local file = assert(io.open("pages/" .. name, "rb"))
  pages[name] = file:read("a")
  file:close()
end

local BAD_GATEWAY = { status = 502, termination = "SH", title = "502 Bad Gateway" }
local GATEWAY_TIMEOUT = { status = 504, termination = "sH", title = "504 Gateway Timeout" }
local CLOCK_TOLERANCE = 2 -- milliseconds; timeouts and dates are rounded separately

local function respond_with_error(txn, failure)
  local page = txn:get_var("txn.page_" .. failure.status)
  local reply = txn:reply()
  reply:set_status(failure.status)
  reply:add_header("content-type", "text/html; charset=utf-8")
  reply:add_header("cache-control", "no-cache")
  reply:set_body(pages[page] or "<h1>" .. failure.title .. "</h1>\nThe application did not respond.\n")
  txn:set_var("txn.termination", failure.termination)
  pcall(txn.done, txn) -- only a call without a reply stops forwarding the request, which would keep the stream open forever
  txn:done(reply)
end

-- Returns whether HAProxy reports this failure itself: the client has left, or the response is invalid rather than missing.
local function is_reported_by_haproxy(txn)
  if not txn.req.may_recv then return false end -- HAProxy 2.4
  local has_client_left = not txn.req:may_recv() and txn.req:input() + txn.req:output() == 0
  return has_client_left or txn.res:may_recv()
end

-- Responds with an error when a request's last attempt has ended without a response (see retries.py).
local function handle_missing_response(txn)
  local elapsed = txn.f:date(0, "ms") - txn:get_var("txn.last_attempt_at")
  if elapsed + CLOCK_TOLERANCE < txn.f:cur_server_timeout() then
    respond_with_error(txn, BAD_GATEWAY)
  else
    respond_with_error(txn, GATEWAY_TIMEOUT)
  end
end

core.register_action("no_response", { "tcp-res" }, function(txn)
  if is_reported_by_haproxy(txn) then return act.CONTINUE end
  handle_missing_response(txn)
end)

local MAX_SLOW_LINES = 5 -- per second, backend and thread, so that long polling cannot flood the daemon
local slow_lines = {}
local slow_lines_second = 0

local function admit_slow_line(backend, second)
  if second ~= slow_lines_second then
    slow_lines = {}
    slow_lines_second = second
  end
  slow_lines[backend] = (slow_lines[backend] or 0) + 1
  return slow_lines[backend] <= MAX_SLOW_LINES
end

-- Logs a slow response, or any response of a replaced process, whose counters are unreadable. log_records.py lists the fields.
core.register_action("log_response", { "http-res" }, function(txn)
  local now = txn.f:date(0, "ms")
  local backend = txn.sf:be_name()
  local stopping = txn.sf:stopping()
  if stopping ~= "1" and not admit_slow_line(backend, now // 1000) then return end

  local method = txn.sc:base64(txn.sf:capture_req_method():sub(1, 30))
  local path = txn.sc:base64((txn:get_var("txn.path") or ""):sub(1, 2000))
  local fields = {
    now, "-", txn.sf:status(), 0, now - txn:get_var("txn.started_at"), backend, txn.sf:srv_name(), txn.sf:bc_dst(),
    method, "-", path, "headers/--", "-", stopping,
  }
  txn:log(core.debug, table.concat(fields, " ")) -- other levels are copied to stderr
end)

-- Keeps HAProxy from compressing the response. The backend removes the header again.
core.register_action("skip_compression", { "tcp-res" }, function(txn)
  if txn.sf:res_hdr("content-encoding") == "" then txn.http:res_add_header("content-encoding", "identity") end
end)

-- Drain the body before responding with 413, because HTTP/2 clients miss an earlier response. Read at most this many bytes.
local MAX_DRAIN_BYTES = 16 << 20

core.register_service("too_large", "http", function(applet)
  local remaining = MAX_DRAIN_BYTES
  while remaining > 0 do
    local chunk = applet:receive(math.min(remaining, 65536))
    if #chunk == 0 then break end
    remaining = remaining - #chunk
  end
  local text = "The request body exceeds the size limit for this route.\n"
  applet:set_status(413)
  applet:add_header("content-type", "text/plain")
  applet:add_header("content-length", #text)
  applet:start_response()
  applet:send(text)
end)

-- HAProxy 2.4 has no Lua filters. The daemon disables the routes that need one.
if not filter then return end

-- Responds with an error when HAProxy has aborted a request without a response (see response_filter.py).
local NoResponse = { id = "no_response", flags = filter.FLT_CFG_FL_HTX }
NoResponse.__index = NoResponse

-- A filter's constructor cannot see the request. The frontend calls this converter just before, in the same thread.
local is_filter_selected = false

core.register_converters("select_filter", function(selection)
  is_filter_selected = tonumber(selection) == 1
  return is_filter_selected
end)

function NoResponse:new()
  if not is_filter_selected then return nil end
  return setmetatable({ has_ended = false }, NoResponse)
end

function NoResponse:end_analyze(txn)
  if self.has_ended then return end -- HAProxy calls this once for each direction
  self.has_ended = true
  if txn:get_var("txn.has_response") or not txn:get_var("txn.last_attempt_at") then return end
  if txn.res:may_recv() then return end -- the task is still connected, so the client has aborted

  pcall(handle_missing_response, txn) -- txn:done() does not return
  local line = txn:get_var("txn.log_line")
  if line then
    core.log(core.debug, line) -- other levels are copied to stderr
    txn:set_var("txn.termination", "logged")
  end
end

core.register_filter("no_response", NoResponse, function(class) return class end)

-- Rejects a request without Content-Length once its body exceeds txn.most bytes.
local Limit = { id = "limit", flags = filter.FLT_CFG_FL_HTX }
Limit.__index = Limit

function Limit:new()
  return setmetatable({ length = 0, held = 0 }, Limit)
end

-- A WebSocket handshake has no body. Filtering it would keep the route's timeout in effect after the upgrade.
function Limit:start_analyze(txn, channel)
  if channel:is_resp() or txn.sf:req_hdr("content-length") ~= "" then return end
  local is_handshake = txn.sf:req_hdr("upgrade") ~= "" and txn.sf:req_hdr("transfer-encoding") == ""
  if not is_handshake then filter.register_data_filter(self, channel) end
end

-- Discards the excess like too_large does. One byte is held back, so that the task never sees the end of the request.
function Limit:http_payload(txn, message)
  local available, limit = message:input(), txn:get_var("txn.most")
  self.length = self.length + available - self.held
  if self.length <= limit then return end
  if message:eom() or self.length > limit + MAX_DRAIN_BYTES then
    txn:set_var("txn.too_large", true)
    error("too large") -- a return value cannot reject the request
  end
  if available > 1 then message:remove(1, available - 1) end
  self.held = 1
  return 0
end

core.register_filter("limit", Limit, function(class) return class end)

-- The wrk script of `rates`. Its arguments are the table, the operation and the number of keys.
-- Thread i connects to the URL's port plus i.
local threads = 0

function setup(thread)
  thread.addr = wrk.lookup(wrk.host, tostring(wrk.port + threads))[1]
  threads = threads + 1
  thread:set("seed", threads)
end

local fields = {
  PutItem = '"Item": {"id": {"S": "item-%d"}, "v": {"S": "' .. string.rep("z", 100) .. '"}}',
  UpdateItem = '"Key": {"id": {"S": "counter-%d"}}, "UpdateExpression": "ADD n :one", '
    .. '"ExpressionAttributeValues": {":one": {"N": "1"}}, "ReturnValues": "UPDATED_NEW"',
}
local body, keys

function init(args)
  math.randomseed(seed)
  body = '{"TableName": "' .. args[1] .. '", ' .. fields[args[2]] .. "}"
  wrk.headers["x-amz-target"] = "DynamoDB_20120810." .. args[2]
  keys = tonumber(args[3])
end

function request()
  return wrk.format("POST", "/", nil, body:format(math.random(keys)))
end

function done(summary, latency)
  local errors = summary.errors
  local failed = errors.connect + errors.read + errors.write + errors.status + errors.timeout
  if failed > 0 or summary.requests == 0 then
    print(("error: %d failures, %d responses"):format(failed, summary.requests))
    os.exit(1)
  end
  print(("| %.0f | %.1f | %.1f |"):format(summary.requests / summary.duration * 1e6,
    latency:percentile(50) / 1000, latency:percentile(99) / 1000))
end

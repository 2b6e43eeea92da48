local EXPIRE_PROCESSES = 100

-- A command that the ACL denies in the middle of a script would leave a partial write.
local function check_permissions(key)
  local commands = {
    { 'EXISTS' }, { 'UNLINK' }, { 'HGET', 0 }, { 'HKEYS' }, { 'HSCAN', 0 }, { 'HSET', 0, 0 }, { 'HDEL', 0 },
    { 'XADD', 0, 0, 0 }, { 'XRANGE', 0, 0 }, { 'XTRIM', 0, 0 }, { 'ZADD', 0, 0 }, { 'ZCOUNT', 0, 0 },
    { 'ZRANGE', 0, 0 }, { 'ZREM', 0 }, { 'ZREMRANGEBYRANK', 0, 0 }, { 'ZREMRANGEBYSCORE', 0, 0 },
  }
  for _, command in ipairs(commands) do
    if not redis.acl_check_cmd(command[1], key, unpack(command, 2)) then
      fail('NOPERM the user cannot run ' .. command[1])
    end
  end
end

-- Returns the epoch, or false if the store has not been created.
local function check_store(retained)
  if redis.call('EXISTS', STORE, HEADS, LANES, retained) == 0 then return false end
  for _, key in ipairs({ STORE, HEADS, retained }) do require_key(key) end
  return redis.call('HGET', STORE, 'epoch') or fail('INCOMPLETE ' .. STORE)
end

function operations.inspect()
  check_permissions(STORE)
  local epoch, process, lanes = check_store(next_key()), next_text(), {}
  for lane = 1, next_number() do
    lanes[lane] = (get_numbers(LANES, process .. ':' .. (lane - 1)) or { 0 })[1]
  end
  return { epoch and { epoch, redis.call('HGET', STORE, 'document') }, lanes, now }
end

-- `create` and `replace` rewrite an existing epoch, so that WAIT confirms the write of another broker.
function operations.create()
  local retained = next_key()
  local epoch = check_store(retained)
  if epoch then return redis.call('HSET', STORE, 'epoch', epoch) end
  redis.call('HSET', STORE, 'epoch', next_text(), 'document', next_text())
  create_heads(0, next_number())
  create_heads(1, 1)
  -- The marker distinguishes an empty set from a deleted key.
  redis.call('ZADD', retained, -1, '-')
end

function operations.replace()
  local epoch = redis.call('HGET', STORE, 'epoch')
  if not epoch then return end
  if epoch ~= next_text() then return redis.call('HSET', STORE, 'epoch', epoch) end
  redis.call('HSET', STORE, 'epoch', next_text(), 'document', next_text())
  local leap = next_number()
  if leap == 0 then return end
  for _, partition in ipairs(redis.call('HKEYS', HEADS)) do
    local head = get_head(partition)
    head.stop = (math.floor(head.stop / leap) + 2) * leap
    set_head(partition, head)
  end
end

function operations.ping()
  record_call(check_call())
  redis.call('HSET', STORE, 'replicas', string.format('%d %d %s', now, next_number(), next_text()))
end

-- Returns whether expired processes may remain.
function operations.expire_lanes()
  local call = check_call()
  record_call(call)
  local before, lanes = decimal(now - next_number()), next_number()
  local processes = redis.call('ZRANGE', PROCESSES, '-inf', before, 'BYSCORE', 'LIMIT', 0, EXPIRE_PROCESSES)
  for _, process in ipairs(processes) do
    if process ~= call.process then
      for lane = 0, lanes - 1 do
        local field = process .. ':' .. lane
        redis.call('HDEL', LANES, field, field .. ':ends')
      end
      redis.call('ZREM', PROCESSES, process)
    end
  end
  return #processes == EXPIRE_PROCESSES
end

local TRIM_ENTRIES = 1024

-- Returns whether the call must be confirmed, and the pages.
function operations.read()
  local call = check_call()
  local bytes_left, entries_max = next_number(), next_number()
  local pages, must_confirm = {}, false
  for i = 1, next_number() do
    local key, partition = next_key(), next_text()
    local from, bytes_max, confirmed_end = next_number(), next_number(), next_number()
    local head = get_head(partition)
    pages[i] = false
    if head then
      local entries, bytes, is_partial = {}, 0, false
      if head.start <= from and from < head.stop then
        local range = partition == RETAINED and set_range or stream_range
        entries, bytes, is_partial = read_page(range, key, from, head.stop, math.min(bytes_max, bytes_left), entries_max)
        if #entries == 0 and partition == RETAINED then require_key(key) end
      end
      bytes_left = bytes_left - bytes
      must_confirm = must_confirm or head.stop > confirmed_end
      pages[i] = { head.start, head.stop, is_partial, entries }
    end
  end
  if must_confirm then record_call(call) end
  return { must_confirm, pages }
end

-- The two trim functions return whether entries at or below `start` may remain.
local function trim_set(key, start)
  local count = redis.call('ZCOUNT', key, 0, decimal(start))
  -- Rank 0 is the marker.
  if count > 0 then redis.call('ZREMRANGEBYRANK', key, 1, math.min(count, TRIM_ENTRIES)) end
  return count > TRIM_ENTRIES
end

local function trim_stream(key, start)
  local first_kept, total = decimal(start + 1), 0
  repeat
    if total >= TRIM_ENTRIES then return true end
    local deleted = redis.call('XTRIM', key, 'MINID', '~', first_kept, 'LIMIT', TRIM_ENTRIES)
    total = total + deleted
  until deleted == 0
  -- Only the approximate form accepts a limit, and it deletes only complete nodes.
  redis.call('XTRIM', key, 'MINID', first_kept)
  return false
end

function operations.trim()
  local call = check_call()
  local key, partition, floor = next_key(), next_text(), next_number()
  local head = get_head(partition)
  record_call(call)
  if not head then return false end
  if head.start < floor and floor <= head.stop then
    head.start = floor
    set_head(partition, head)
  end
  local trim = partition == RETAINED and trim_set or trim_stream
  return { head.start, head.stop, trim(key, head.start) }
end

function operations.forget()
  record_call(check_call())
  local key = next_key()
  for stop in next_text do redis.call('ZREMRANGEBYSCORE', key, stop, stop) end
end

function operations.open_log()
  record_call(check_call())
  local field = 'log:' .. next_text()
  local log = get_numbers(STORE, field)
  if not log then
    log = { next_number(), next_number() }
    set_numbers(STORE, field, log)
    create_heads(log[1], log[2])
  end
  return log
end

function operations.delete_log()
  record_call(check_call())
  local deleted, field = next_key(), 'log:' .. next_text()
  local log = redis.call('HGET', STORE, field)
  if log then
    redis.call('ZADD', deleted, decimal(now), log)
    redis.call('HDEL', STORE, field)
  end
end

-- Returns the key and the partition count of one expired log, so that the caller can declare its keys.
function operations.expired_log()
  check_call()
  local log = redis.call('ZRANGE', next_key(), '-inf', decimal(now - next_number()), 'BYSCORE', 'LIMIT', 0, 1)[1]
  return log and { string.match(log, '(%d+) (%d+)') }
end

function operations.drop_log()
  record_call(check_call())
  redis.call('ZREM', next_key(), next_text())
  for key in next_key do
    redis.call('UNLINK', key)
    redis.call('HDEL', HEADS, next_text())
  end
end

-- Returns the name and the estimated bytes of the largest log. All keys are in the slot of the store.
function operations.largest()
  local names = { ['0'] = 'the queued messages', ['1'] = 'the retained messages' }
  for _, field in ipairs(redis.call('HKEYS', STORE)) do
    if field:sub(1, 4) == 'log:' then
      names[decimal(get_numbers(STORE, field)[1])] = 'the stream ' .. field:sub(5)
    end
  end
  local prefix, sizes, largest = STORE:sub(1, -#'store' - 1), { ['0'] = 0 }, '0'
  for _, field in ipairs(redis.call('HKEYS', HEADS)) do
    local log = field:match('^[^:]*')
    sizes[log] = (sizes[log] or 0) + (redis.call('MEMORY', 'USAGE', prefix .. 'log:' .. field, 'SAMPLES', 64) or 0)
    if sizes[log] > sizes[largest] then
      largest = log
    end
  end
  return { names[largest] or 'a deleted stream', sizes[largest] }
end

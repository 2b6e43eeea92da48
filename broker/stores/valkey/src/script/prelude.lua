-- The start of every script. An error undoes no write, so each operation performs all checks before its first write.
local STORE, HEADS, LANES, PROCESSES = KEYS[1], KEYS[2], KEYS[3], KEYS[4]
local RETAINED = '1:0'
local operations = {}
local keys_used, arguments_used = 4, 0

local function next_key()
  keys_used = keys_used + 1
  return KEYS[keys_used]
end

local function next_text()
  arguments_used = arguments_used + 1
  return ARGV[arguments_used]
end

local function next_number()
  return tonumber(next_text())
end

-- The default conversion of Lua rounds to 14 digits.
local function decimal(number)
  return string.format('%d', number)
end

local function fail(message)
  error(redis.error_reply(message))
end

local function require_key(key)
  if redis.call('EXISTS', key) == 0 then fail('INCOMPLETE ' .. key) end
end

local clock = redis.call('TIME')
local now = clock[1] * 1000 + math.floor(clock[2] / 1000)

-- Hash values are lists of numbers. Returns nil for a missing field.
local function get_numbers(key, field)
  local text = redis.call('HGET', key, field)
  if not text then return nil end
  local numbers = {}
  for word in string.gmatch(text, '%S+') do numbers[#numbers + 1] = tonumber(word) end
  return numbers
end

local function set_numbers(key, field, numbers)
  local words = {}
  for i, number in ipairs(numbers) do words[i] = decimal(number) end
  redis.call('HSET', key, field, table.concat(words, ' '))
end

local function get_head(partition)
  local text = redis.call('HGET', HEADS, partition)
  if not text then return require_key(HEADS) end
  local start, stop, time = string.match(text, '(%d+) (%d+) (%d+)')
  return { start = tonumber(start), stop = tonumber(stop), time = tonumber(time) }
end

local function set_head(partition, head)
  redis.call('HSET', HEADS, partition, string.format('%d %d %d', head.start, head.stop, head.time))
end

local function create_heads(log, partitions)
  for partition = 0, partitions - 1 do
    set_head(string.format('%d:%d', log, partition), { start = 0, stop = 0, time = 0 })
  end
end

-- Steps 1 to 3 of `Call`.
local function check_call()
  local epoch, process, lane = next_text(), next_text(), next_text()
  local number, confirmed = next_number(), next_number()
  if redis.call('HGET', STORE, 'epoch') ~= epoch then fail('CHANGED epoch') end
  local field = process .. ':' .. lane
  local stored = (get_numbers(LANES, field) or { 0 })[1]
  if stored < confirmed then fail('CHANGED lane') end
  if stored > number then fail('DELAYED a later call has arrived first') end
  return { process = process, field = field, number = number, is_retry = stored == number }
end

-- Step 4 of `Call`. HSET is replicated even if the value is unchanged, so WAIT always has a write to wait for.
local function record_call(call)
  set_numbers(LANES, call.field, { call.number })
  redis.call('ZADD', PROCESSES, decimal(now), call.process)
end

local function add_to_set(key, stop, time, bytes)
  redis.call('ZADD', key, decimal(stop), string.format('%d %d ', stop, time) .. bytes)
end

-- The two range functions return up to `count` entries that end above `from`, each as { end, time, bytes }.
local function set_range(key, from, count)
  local entries = redis.call('ZRANGE', key, '(' .. decimal(from), '+inf', 'BYSCORE', 'LIMIT', 0, count)
  for i, member in ipairs(entries) do
    local stop, time, position = string.match(member, '^(%d+) (%d+) ()')
    entries[i] = { tonumber(stop), tonumber(time), string.sub(member, position) }
  end
  return entries
end

local function stream_range(key, from, count)
  local entries = redis.call('XRANGE', key, decimal(from + 1), '+', 'COUNT', count)
  for i, entry in ipairs(entries) do
    entries[i] = { tonumber(string.sub(entry[1], 1, -3)), tonumber(entry[2][2]), entry[2][4] }
  end
  return entries
end

-- Returns the entries between `from` and `stop`, their size, and whether a limit was reached.
local function read_page(range, key, from, stop, bytes_max, entries_max)
  local page, bytes, last_size = {}, 0, 65536
  while from < stop do
    if bytes >= bytes_max or #page >= entries_max then return page, bytes, true end
    -- An entry can have 9 MiB, so the script copies only a few at a time.
    local count = math.min(8, entries_max - #page, math.ceil((bytes_max - bytes) / last_size))
    local entries = range(key, from, count)
    if #entries == 0 then break end
    for _, entry in ipairs(entries) do
      if bytes >= bytes_max then break end
      page[#page + 1] = entry
      from, bytes, last_size = entry[1], bytes + #entry[3], math.max(#entry[3], 1)
    end
  end
  return page, bytes, false
end

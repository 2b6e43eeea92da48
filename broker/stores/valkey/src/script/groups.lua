local LOAD_BYTES, LOAD_ENTRIES = 1048576, 4096
-- `unpack` fails on long lists. The number is even, so that a chunk contains complete pairs.
local CHUNK = 512
-- Distinguishes an empty state from a deleted key. State keys have at least two bytes.
local MARKER = '-'

local function next_group()
  local state, field = next_key(), 'group:' .. next_text()
  local stored = get_numbers(STORE, field)
  if stored then require_key(state) else stored = { 0, 0, 0 } end
  return { state = state, field = field, token = stored[1], number = stored[2], time = stored[3] }
end

local function next_owned_group()
  local group = next_group()
  if group.token ~= next_number() then fail('FENCED token') end
  return group
end

local function call_in_chunks(command, key, arguments)
  local last = arguments_used + arguments
  for first = arguments_used + 1, last, CHUNK do
    redis.call(command, key, unpack(ARGV, first, math.min(first + CHUNK - 1, last)))
  end
  arguments_used = last
end

function operations.token()
  check_call()
  return next_group().token
end

function operations.fence()
  local call, group = check_call(), next_group()
  local token, expected = next_number(), next_number()
  if group.token ~= expected then fail('CONFLICT another broker is opening the partition group') end
  record_call(call)
  set_numbers(STORE, group.field, { token, group.number, group.time })
  redis.call('HSET', group.state, MARKER, '')
  return { group.number, group.time }
end

function operations.load()
  check_call()
  local group, cursor = next_owned_group(), next_text()
  local entries, bytes = {}, 0
  repeat
    local scan = redis.call('HSCAN', group.state, cursor, 'COUNT', 8)
    cursor = scan[1]
    for i = 1, #scan[2], 2 do
      local key, value = scan[2][i], scan[2][i + 1]
      if key ~= MARKER then
        entries[#entries + 1] = { key, value }
        bytes = bytes + #key + #value
      end
    end
  until cursor == '0' or bytes >= LOAD_BYTES or #entries >= LOAD_ENTRIES
  return { cursor, entries }
end

function operations.commit()
  local call, group, number = check_call(), next_owned_group(), next_number()
  if number ~= group.number and number ~= group.number + 1 then fail('FENCED number') end
  record_call(call)
  if number == group.number then return end
  call_in_chunks('HSET', group.state, 2 * next_number())
  call_in_chunks('HDEL', group.state, next_number())
  for _ = 1, next_number() do redis.call('ZREMRANGEBYSCORE', next_key(), '-inf', next_text()) end
  for index in next_key do
    local stop = next_text()
    redis.call('ZREMRANGEBYSCORE', index, stop, stop)
    add_to_set(index, tonumber(stop), 0, next_text())
  end
  set_numbers(STORE, group.field, { group.token, number, now })
end

function operations.blocks()
  check_call()
  return (read_page(set_range, next_key(), next_number(), math.huge, next_number(), next_number()))
end

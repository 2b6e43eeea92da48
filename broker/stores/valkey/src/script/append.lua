-- Returns the previous end of each partition, or -1 if the partition does not exist.
function operations.append()
  local call = check_call()
  local result_field = call.field .. ':ends'
  if call.is_retry then
    record_call(call)
    return get_numbers(LANES, result_field)
  end

  local targets = {}
  for i = 1, next_number() do
    local key, partition = next_key(), next_text()
    local head = get_head(partition)
    -- Readers detect a deleted stream by its missing offsets. In the retained log, missing offsets are normal.
    if partition == RETAINED then require_key(key) end
    targets[i] = { key = key, partition = partition, head = head }
  end

  local ends = {}
  for i, target in ipairs(targets) do
    local head, entries = target.head, next_number()
    if head then
      ends[i], head.time = head.stop, math.max(head.time, now)
      for _ = 1, entries do
        head.stop = head.stop + next_number()
        if target.partition == RETAINED then
          add_to_set(target.key, head.stop, head.time, next_text())
        else
          redis.call('XADD', target.key, string.format('%d-0', head.stop), 't', decimal(head.time), 'b', next_text())
        end
      end
      set_head(target.partition, head)
    else
      ends[i], arguments_used = -1, arguments_used + 2 * entries
    end
  end
  set_numbers(LANES, result_field, ends)
  record_call(call)
  return ends
end

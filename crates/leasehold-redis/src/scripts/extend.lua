-- Extends entries that are live and have these versions, each independently. Writes no value, and publishes nothing.
--
-- KEYS: the entries. ARGV: their ttl in ms, and the version of each.
-- Returns the time in ms if all were extended; otherwise {the time, and for each entry 1 or its current state}.

local ends, answers, is_written, is_mixed = format('%013d', now + ARGV[1] + 1), {now}, false, false

local function extend(key, version)
  local entry = pcall('GET', key)
  if type(entry) ~= 'string' then return entry end
  if find(entry, version, 1, true) ~= 1 or is_expired(entry) or is_orphaned(entry) then return shown(entry) end
  local done = pcall('SETRANGE', key, 17, ends)
  if type(done) == 'number' then
    is_written = true
    return 1
  end
  if is_full(done) then
    call('DEL', key)
    is_written = true
    done = pcall('SET', key, sub(entry, 1, 17) .. ends .. sub(entry, 31))
    return done.err and done or 1
  end
  -- The user may lack the right to SETRANGE. Before the first write, a refusal concerns the whole request, and ends the script.
  done = (is_written and pcall or call)('SET', key, sub(entry, 1, 17) .. ends .. sub(entry, 31))
  is_written = true
  return done.err and done or 1
end

for i, key in ipairs(KEYS) do
  answers[i + 1] = extend(key, ARGV[i + 1])
  is_mixed = is_mixed or answers[i + 1] ~= 1
end
return is_mixed and answers or now

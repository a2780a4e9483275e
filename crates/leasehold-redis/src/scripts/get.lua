-- KEYS: entries that are strings; then perhaps their keys in layout 1.
-- ARGV: for each entry its key in layout 1, or nothing. Empty if these keys are the second half of KEYS.
-- Returns {the time in ms, and the state of each, or 0 if it has data in layout 1}.

local is_paired = #ARGV == 0
local count = is_paired and #KEYS / 2 or #ARGV

-- One call for all keys takes half the time. The user may lack the right to it.
local values = is_paired and count > 1 and pcall('MGET', unpack(KEYS))
if values and values.err then values = false end

local answers = {now}
for i = 1, count do
  local old, record = is_paired and KEYS[count + i] or ARGV[i]
  if values then record = values[count + i] else record = old ~= '' and pcall('GET', old) end
  -- MGET does not tell a missing key from one of another type.
  answers[i + 1] = record and is_layout_1(old, record) and 0 or shown(values and values[i] or pcall('GET', KEYS[i]))
end
return answers

-- KEYS: entries that are strings; then perhaps the keys in ARGV.
-- ARGV: for each entry its key in layout 1, or nothing.
-- Returns {the time in ms, and the state of each, or 0 if it has data in layout 1}.

-- One call for all keys takes half the time. The user may lack the right to it.
local count = #ARGV
local values = count > 1 and #KEYS == 2 * count and pcall('MGET', unpack(KEYS))
if values and values.err then values = false end

local answers = {now}
for i, old in ipairs(ARGV) do
  local record
  if values then record = values[count + i] else record = old ~= '' and pcall('GET', old) end
  -- MGET does not tell a missing key from one of another type.
  answers[i + 1] = is_layout_1(old, record) and 0 or shown(values and values[i] or pcall('GET', KEYS[i]))
end
return answers

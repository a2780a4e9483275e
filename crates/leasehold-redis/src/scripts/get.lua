-- KEYS: entries that are strings; then perhaps the keys in ARGV.
-- ARGV: for each entry its key in layout 1, or nothing.
-- Returns {the time in ms, and the state of each, or 0 if it has data in layout 1}.

local answers = {now}
for i, old in ipairs(ARGV) do
  answers[i + 1] = old ~= '' and is_layout_1(old, pcall('GET', old)) and 0 or shown(pcall('GET', KEYS[i]))
end
return answers

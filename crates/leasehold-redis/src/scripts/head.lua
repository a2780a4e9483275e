-- KEYS: the hash of a roster. ARGV: a number of nodes.
-- Returns {the time in ms, {field, entry, …} of the head}, and if there is more, its first rank and its number of entries.

local fields = call('HGETALL', KEYS[1])
local line, places = line_up(fields)
local cut = line[ARGV[1] + 1]
if not cut then return {now, fields} end

local head, omitted = {}, 0
for i = 2, #fields, 2 do
  if places[i] and places[i] >= cut then
    omitted = omitted + 1
  elseif not is_expired(fields[i]) then
    head[#head + 1] = fields[i - 1]
    head[#head + 1] = fields[i]
  end
end
return {now, head, sub(cut, 1, 8), omitted}
